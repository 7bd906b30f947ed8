// The deleted disks, shares and buckets, with the dialogs that undelete and purge one.

import { FormDialog, openDialog } from "../components/dialog.js";
import { NameField, TextField, useForm } from "../components/fields.js";
import { Ago, Button, Card, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { warn } from "../components/toasts.js";
import { path, send } from "../lib/api.js";
import { absoluteTime, bytes, capitalise, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link, navigate } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */
/** @typedef {{ entry: Api.TrashedDisk }} Props */

/** @param {Api.TrashedDisk} entry */
function noun({ kind }) {
  return kind === "block" ? "disk" : kind;
}

/**
 * With the time, because several entries may have one name.
 * @param {Api.TrashedDisk} entry
 */
function described(entry) {
  const snapshots = entry.snapshots > 0 ? `, with its ${plural(entry.snapshots, "snapshot")}` : "";
  return `the ${noun(entry)} that was deleted on ${absoluteTime(entry.deleted_at)}${snapshots}`;
}

/** @param {Props} props */
function Undelete({ entry }) {
  const { values, bind } = useForm({ name: entry.name });
  const undelete = async () => {
    /** @type {Api.Undeleted} */
    const undeleted = await send("POST", path`/trash/${entry.id}/undelete`, values);
    warn(undeleted.warnings);
    navigate(link(`${noun(entry)}s`, values.name));
    return `Undeleted ${values.name}.`;
  };
  return html`<${FormDialog} title="Undelete ${entry.name}" action="Undelete" onSubmit=${undelete}>
    <p>This brings back ${described(entry)}.</p>
    <${NameField} ...${bind("name")} hint="Choose another name if this one is taken." />
  <//>`;
}

/** @param {Props} props */
function Purge({ entry }) {
  const { values, bind } = useForm({ name: "" });
  const purge = () => send("DELETE", path`/trash/${entry.id}`).then(() => `Purged ${entry.name}.`);
  return html`<${FormDialog} title="Purge ${entry.name}?" action="Purge" danger
    disabled=${values.name !== entry.name} onSubmit=${purge}>
    <p>This destroys ${described(entry)}. It cannot be undone.</p>
    <${TextField} label="Type its name to confirm" ...${bind("name")} />
  <//>`;
}

/** @param {Api.TrashedDisk} entry */
function actions(entry) {
  return html`
    <${Button} kind="small" label="Undelete ${entry.name}"
      onClick=${() => openDialog(Undelete, { entry })}>Undelete<//>
    ${
      may("operate") &&
      html`<${Button} kind="small danger" label="Purge ${entry.name}"
        onClick=${() => openDialog(Purge, { entry })}>Purge<//>`
    }
  `;
}

export function Trash() {
  const entries = usePages("/trash");
  const list = (/** @type {List<Api.TrashedDisk>} */ { items }) =>
    items.length === 0
      ? html`<${Empty} icon="trash" title="The trash is empty">
          Deleted disks, shares and buckets wait here, and can be undeleted.
        <//>`
      : table("Trash", items, ({ id }) => id, [
          { title: "Name", cell: ({ name, description }) => twoLines(name, description) },
          { title: "Id", kind: "number", cell: ({ id }) => String(id) },
          { title: "Kind", cell: (entry) => capitalise(noun(entry)) },
          items.some(({ tenant }) => tenant) &&
            may("view") && { title: "Tenant", cell: ({ tenant }) => tenant ?? "None" },
          { title: "Size", kind: "number", cell: (entry) => bytes(entry.size_bytes) },
          { title: "Snapshots", kind: "number", cell: ({ snapshots }) => count(snapshots) },
          { title: "Deleted", cell: (entry) => html`<${Ago} time=${entry.deleted_at} />` },
          { title: "Expires", cell: (entry) => html`<${Ago} time=${entry.expires_at} />` },
          may("provision") && { title: "Actions", kind: "actions", cell: actions },
        ]);
  return html`<${Page} title="Trash"
    summary="What is here still takes space. A pool that is 80\u00a0% full purges it early.">
    <${Card}><${Loaded} resource=${entries}>${list}<//>${entries.pager}<//>
  <//>`;
}
