// The access keys of S3 and Swift.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Ago, Button, Card, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { CreateKey } from "../dialogs/key.js";
import { path, send } from "../lib/api.js";
import { UNKNOWN } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS } from "../lib/resource.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

function addButton() {
  return (
    may("provision") &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(CreateKey, {})}>
      Create key
    <//>`
  );
}

/** @param {Api.AccessKey} key */
function deleteButton({ id, name }) {
  const ask = () =>
    confirmAction({
      title: `Delete ${name}?`,
      action: "Delete key",
      text: "Its clients lose access, and its presigned URLs stop working. This cannot be undone.",
      onSubmit: () => send("DELETE", path`/keys/${id}`).then(() => `Deleted ${name}.`),
    });
  return html`<${Button} kind="small danger" label="Delete ${name}" onClick=${ask}>Delete<//>`;
}

/** @param {List<Api.AccessKey>} keys */
function keyTable({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="key" title="No access keys yet" action=${addButton()}>
      An S3 or Swift client needs one.
    <//>`;
  }
  return table("Access keys", items, ({ id }) => id, [
    { title: "Name", cell: ({ name, id }) => twoLines(name, html`<code>${id}</code>`) },
    { title: "Tenant", cell: ({ tenant }) => tenant ?? UNKNOWN },
    { title: "Access", cell: (key) => (key.read_only ? "Read-only" : "Full") },
    { title: "Class", kind: "minor", cell: (key) => key.class ?? UNKNOWN },
    {
      title: "Created",
      kind: "minor",
      cell: (key) => twoLines(html`<${Ago} time=${key.created_at} />`, key.created_by),
    },
    may("provision") && { title: "Actions", kind: "actions", cell: deleteButton },
  ]);
}

export function Keys() {
  const keys = usePages("/keys", {}, SLOW_POLL_MS);
  return html`<${Page} title="Access keys" actions=${addButton()}
    summary="Each opens one tenant's buckets over S3 and Swift.">
    <${Card}><${Loaded} resource=${keys}>${keyTable}<//>${keys.pager}<//>
  <//>`;
}
