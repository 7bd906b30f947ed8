// A bucket's objects, one folder at a time. Keys are users' text, and are only ever shown as text.

import { confirmAction, openDialog } from "../components/dialog.js";
import { SearchBox } from "../components/fields.js";
import { Ago, Button, Card } from "../components/layout.js";
import { downloadObject, folderLink, keyText, objectName } from "../components/objects.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { UploadObjects } from "../dialogs/upload.js";
import { path, send } from "../lib/api.js";
import { useFilter } from "../lib/filter.js";
import { bytes } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isWritable } from "../lib/labels.js";
import { folders, objectPath } from "../lib/objects.js";
import { RestoreFolderButton, versionTable } from "./bucket-versions.js";

/** @import * as Api from "hedgerow-api" */
/** @import { View } from "../components/objects.js" */
/** @typedef {{ key: string, object?: Api.ObjectSummary }} Row A folder has no object. */

/**
 * @param {Api.BucketDetails} bucket
 * @param {Api.ObjectSummary} object
 */
function actions(bucket, object) {
  const { name, versioning } = bucket;
  const outcome =
    versioning === "enabled"
      ? "Its versions stay, so it can be undeleted."
      : "This cannot be undone.";
  const ask = () =>
    confirmAction({
      title: "Delete this object?",
      action: "Delete object",
      text: html`<strong>${keyText(object.key)}</strong><br />${outcome}`,
      onSubmit: async () => {
        await send("DELETE", objectPath(name, object.key));
        return "Deleted the object.";
      },
    });
  return html`
    <${Button} kind="small" icon="drain" label="Download ${object.key}"
      onClick=${() => downloadObject(name, object)} />
    ${
      isWritable(bucket) &&
      html`<${Button} kind="small danger" icon="trash" label="Delete ${object.key}"
        onClick=${ask} />`
    }
  `;
}

/**
 * @param {Api.BucketDetails} bucket
 * @param {string} prefix
 * @param {Row[]} rows
 */
function objectTable(bucket, prefix, rows) {
  return table("Objects", rows, ({ key }) => key, [
    { title: "Name", cell: (row) => objectName(bucket.name, { prefix }, row) },
    { title: "Size", cell: ({ object }) => bytes(object?.size_bytes) },
    { title: "Modified", cell: ({ object }) => html`<${Ago} time=${object?.modified_at} />` },
    { title: "Actions", kind: "actions", cell: ({ object }) => object && actions(bucket, object) },
  ]);
}

/**
 * @param {string} bucket
 * @param {View} view
 */
function breadcrumbs(bucket, view) {
  const open = view.prefix;
  const crumb = (/** @type {{ name: string, prefix: string }} */ { name, prefix }) =>
    html`<a key=${prefix} href=${folderLink(bucket, { ...view, prefix })}
      aria-current=${prefix === open ? "page" : undefined}>${keyText(name)}</a>`;
  return html`<nav class="breadcrumbs" aria-label="Folders">
    ${[{ name: `${bucket}/`, prefix: "" }, ...folders(open)].map(crumb)}
  </nav>`;
}

/** @param {{ bucket: Api.BucketDetails, prefix: string, versions: string }} props */
export function Objects({ bucket, prefix, versions }) {
  const start = useFilter("start");
  const filter = { prefix: prefix + start.applied, delimiter: "/" };
  const listed = versions ? "versions" : "objects";
  const pages = usePages(path`/buckets/${bucket.name}/${listed}`, filter);
  /** @type {{ items?: (Api.ObjectSummary & Api.ObjectVersion)[], prefixes?: string[] }} */
  const { items = [], prefixes = [] } = pages.data ?? {};
  const rows = [
    ...prefixes.map((key) => ({ key })),
    ...items.map((object) => ({ key: object.key, object })),
  ];
  const other = folderLink(bucket.name, { prefix, versions: versions ? "" : "on" });
  const toggle =
    (versions || bucket.versioning !== "off") &&
    html`<a class="button" href=${other}>
      ${versions ? "Hide versions" : "Show versions and deleted objects"}
    </a>`;
  const list = versions ? versionTable : objectTable;
  const upload =
    isWritable(bucket) &&
    html`<${Button} kind="primary" icon="upload"
      onClick=${() => openDialog(UploadObjects, { bucket: bucket.name, prefix })}>Upload<//>`;
  const empty = start.applied
    ? html`<${Empty} icon="search" title="No name begins with this" />`
    : html`<${Empty} icon="folder" title="No objects here" />`;
  return html`<${Card}>
    ${breadcrumbs(bucket.name, { prefix, versions })}
    <div class="toolbar">
      <${SearchBox} label="Names that begin with" ...${start.field} />
      ${toggle}
      <span class="total">
        ${versions ? html`<${RestoreFolderButton} bucket=${bucket} prefix=${prefix} />` : upload}
      </span>
    </div>
    <${Loaded} resource=${pages}>
      ${() => (rows.length > 0 ? list(bucket, prefix, rows) : empty)}
    <//>
    ${pages.pager}
  <//>`;
}
