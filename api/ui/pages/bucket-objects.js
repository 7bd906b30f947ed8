// A bucket's objects, one folder at a time. Keys are users' text, and are only ever shown as text.

import { confirmAction, openDialog } from "../components/dialog.js";
import { SearchBox } from "../components/fields.js";
import { Icon } from "../components/icon.js";
import { Ago, Button, Card } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { toast } from "../components/toasts.js";
import { runTransfer } from "../components/transfers.js";
import { UploadObjects } from "../dialogs/upload.js";
import { path, send, withQuery } from "../lib/api.js";
import { useFilter } from "../lib/filter.js";
import { bytes, printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { BUFFERED_BYTES_MAX, canStreamToFile } from "../lib/images.js";
import { isWritable } from "../lib/labels.js";
import { folders, objectPath, prepareObjectDownload } from "../lib/objects.js";
import { link } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {{ key: string, object?: Api.ObjectSummary }} Row A folder has no object. */

/** @param {string} text a key, or a part of one */
function keyText(text) {
  return html`<bdi class="object-key">${printable(text)}</bdi>`;
}

/**
 * @param {string} bucket
 * @param {string} prefix
 */
function folderLink(bucket, prefix) {
  return withQuery(link("buckets", bucket), { prefix });
}

/**
 * @param {string} bucket
 * @param {Api.ObjectSummary} object
 */
async function download(bucket, object) {
  if (object.size_bytes > BUFFERED_BYTES_MAX && !canStreamToFile()) {
    const limit = bytes(BUFFERED_BYTES_MAX);
    return toast(`Above ${limit}, use an S3 client, or Chrome or Edge over HTTPS.`, "bad");
  }
  try {
    const work = await prepareObjectDownload(bucket, object);
    if (work) await runTransfer(`Download of ${printable(object.key)}`, object.size_bytes, work);
  } catch (error) {
    toast(/** @type {Error} */ (error).message, "bad");
  }
}

/**
 * @param {Api.BucketDetails} bucket
 * @param {Api.ObjectSummary} object
 */
function actions(bucket, object) {
  const { name, versioning } = bucket;
  const outcome =
    versioning === "enabled" ? "Its versions stay, for S3 clients." : "This cannot be undone.";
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
      onClick=${() => download(name, object)} />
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
  const name = (/** @type {Row} */ { key, object }) => {
    const text = keyText(key.slice(prefix.length));
    // Some clients mark a folder with an empty object that has its name.
    const own = key === prefix ? html`<span class="muted">This folder's marker</span>` : text;
    return html`<div class="object-name">
      <${Icon} name=${object ? "file" : "folder"} />
      ${object ? own : html`<a href=${folderLink(bucket.name, key)}>${text}</a>`}
    </div>`;
  };
  return table("Objects", rows, ({ key }) => key, [
    { title: "Name", cell: name },
    { title: "Size", cell: ({ object }) => bytes(object?.size_bytes) },
    { title: "Modified", cell: ({ object }) => html`<${Ago} time=${object?.modified_at} />` },
    { title: "Actions", kind: "actions", cell: ({ object }) => object && actions(bucket, object) },
  ]);
}

/**
 * @param {string} bucket
 * @param {string} open the prefix that is shown
 */
function breadcrumbs(bucket, open) {
  const crumb = (/** @type {{ name: string, prefix: string }} */ { name, prefix }) =>
    html`<a key=${prefix} href=${folderLink(bucket, prefix)}
      aria-current=${prefix === open ? "page" : undefined}>${keyText(name)}</a>`;
  return html`<nav class="breadcrumbs" aria-label="Folders">
    ${[{ name: `${bucket}/`, prefix: "" }, ...folders(open)].map(crumb)}
  </nav>`;
}

/** @param {{ bucket: Api.BucketDetails, prefix: string }} props */
export function Objects({ bucket, prefix }) {
  const start = useFilter("start");
  const filter = { prefix: prefix + start.applied, delimiter: "/" };
  const pages = usePages(path`/buckets/${bucket.name}/objects`, filter);
  const { items = [], prefixes = [] } = /** @type {Partial<Api.ObjectList>} */ (pages.data ?? {});
  /** @type {Row[]} */
  const rows = [
    ...prefixes.map((key) => ({ key })),
    ...items.map((object) => ({ key: object.key, object })),
  ];
  const upload =
    isWritable(bucket) &&
    html`<${Button} kind="primary" icon="upload"
      onClick=${() => openDialog(UploadObjects, { bucket: bucket.name, prefix })}>Upload<//>`;
  const empty = start.applied
    ? html`<${Empty} icon="search" title="No name begins with this" />`
    : html`<${Empty} icon="folder" title="No objects here" />`;
  return html`<${Card}>
    ${breadcrumbs(bucket.name, prefix)}
    <div class="toolbar">
      <${SearchBox} label="Names that begin with" ...${start.field} />
      <span class="total">${upload}</span>
    </div>
    <${Loaded} resource=${pages}>
      ${() => (rows.length > 0 ? objectTable(bucket, prefix, rows) : empty)}
    <//>
    ${pages.pager}
  <//>`;
}
