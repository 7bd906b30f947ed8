// What the lists of objects and of versions share. Keys are users' text, and stay text.

import { withQuery } from "../lib/api.js";
import { bytes, printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { BUFFERED_BYTES_MAX, canStreamToFile } from "../lib/images.js";
import { prepareObjectDownload } from "../lib/objects.js";
import { link } from "../lib/router.js";
import { Icon } from "./icon.js";
import { toast } from "./toasts.js";
import { runTransfer } from "./transfers.js";

/** @typedef {{ prefix: string, versions?: string }} View A folder, maybe with its versions. */

/** @param {string} text a key, or a part of one */
export function keyText(text) {
  return html`<bdi class="object-key">${printable(text)}</bdi>`;
}

/**
 * @param {string} bucket
 * @param {View} view
 */
export function folderLink(bucket, view) {
  return withQuery(link("buckets", bucket), view);
}

/**
 * @param {string} bucket
 * @param {View} view
 * @param {{ key: string, object?: unknown }} row a folder has no object
 */
export function objectName(bucket, view, { key, object }) {
  const text = keyText(key.slice(view.prefix.length));
  // Some clients mark a folder with an empty object that has its name.
  const own = key === view.prefix ? html`<span class="muted">This folder's marker</span>` : text;
  return html`<div class="object-name">
    <${Icon} name=${object ? "file" : "folder"} />
    ${object ? own : html`<a href=${folderLink(bucket, { ...view, prefix: key })}>${text}</a>`}
  </div>`;
}

/**
 * @param {string} bucket
 * @param {{ key: string, size_bytes: number, version?: string }} object
 */
export async function downloadObject(bucket, object) {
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
