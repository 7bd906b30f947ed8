// The versions and deleted objects in one folder of a bucket, and the ways to get them back.

import { FormDialog, openDialog } from "../components/dialog.js";
import { Checkbox, TextField, useForm } from "../components/fields.js";
import { Ago, Badge, Button } from "../components/layout.js";
import { downloadObject, keyText, objectName } from "../components/objects.js";
import { table } from "../components/table.js";
import { path, send, withQuery } from "../lib/api.js";
import { bytes, plural, printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isWritable } from "../lib/labels.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {{ key: string, object?: Api.ObjectVersion }} Row A folder has no object. */

/**
 * Sends the request until all is done, and returns what became of each key that was not as wanted.
 * @param {string} bucket
 * @param {Api.VersionRestore} request
 */
async function restore(bucket, request) {
  /** @type {Map<string, Api.RestoredObject>} */
  const outcomes = new Map();
  let cursor = "";
  do {
    const target = withQuery(path`/buckets/${bucket}/restore`, { cursor });
    /** @type {Api.RestoredObjectList} */
    const page = await send("POST", target, request);
    for (const one of page.items) outcomes.set(one.key, one);
    cursor = page.next_cursor ?? "";
  } while (cursor);
  return [...outcomes.values()];
}

/**
 * Throws if a key has failed.
 * @param {Api.RestoredObject[]} outcomes
 * @param {boolean} isDry
 */
function summary(outcomes, isDry) {
  const { failed = [], newer = [] } = Object.groupBy(outcomes, ({ action }) => action);
  const changed = plural(outcomes.length - failed.length - newer.length, "key");
  const kept = newer.length > 0 ? ` Left ${plural(newer.length, "newer key")}.` : "";
  const text = `${isDry ? "Would change" : "Changed"} ${changed}.${kept}`;
  const [first] = failed;
  if (!first) return text;
  const cause = `${printable(first.key)}: ${first.error}`;
  throw new Error(`${text} ${plural(failed.length, "key")} failed, such as ${cause}`);
}

/** @param {{ bucket: string, prefix: string }} props */
function RestoreFolder({ bucket, prefix }) {
  const { values, bind } = useForm({ time: "", deleteNewer: false, isDry: true });
  const start = async () => {
    const { time, deleteNewer, isDry } = values;
    const asOf = new Date(time).toISOString();
    const request = { prefix, as_of: asOf, delete_newer: deleteNewer, dry_run: isDry };
    return summary(await restore(bucket, request), isDry);
  };
  return html`<${FormDialog} title="Restore this folder" onSubmit=${start}
    action=${values.isDry ? "Count changes" : "Restore folder"}>
    <p>
      Each object in <strong>${keyText(`${bucket}/${prefix}`)}</strong> gets the version that it had
      then. No version is lost. Keep this page open until it is done.
    </p>
    <${TextField} label="As of (your local time)" type="datetime-local" step="1" required
      ...${bind("time")} />
    <${Checkbox} label="Delete newer objects" ...${bind("deleteNewer")}
      hint="Hides the objects that did not exist then behind delete markers." />
    <${Checkbox} label="Dry run" hint="Counts the changes, and makes none." ...${bind("isDry")} />
  <//>`;
}

/** @param {{ bucket: Api.BucketDetails, prefix: string }} props */
export function RestoreFolderButton({ bucket, prefix }) {
  const open = () => openDialog(RestoreFolder, { bucket: bucket.name, prefix });
  return isWritable(bucket) && html`<${Button} onClick=${open}>Restore folder<//>`;
}

/** @param {Api.ObjectVersion} version */
function state({ current, delete_marker: isMarker }) {
  if (!current) return html`<span class="muted">${isMarker ? "Delete marker" : "Older"}</span>`;
  return html`<${Badge} tone=${isMarker ? "warn" : "ok"}>${isMarker ? "Deleted" : "Current"}<//>`;
}

/**
 * @param {Api.BucketDetails} bucket
 * @param {Api.ObjectVersion} object
 */
function actions(bucket, object) {
  const { key, version, current, delete_marker: isMarker, modified_at: time } = object;
  const verb = isMarker ? "Undelete" : "Restore";
  const ask = () =>
    openDialog(FormDialog, {
      title: isMarker ? "Undelete this object?" : "Make this version current?",
      action: verb,
      children: html`<p><strong>${keyText(key)}</strong><br />No version is lost.</p>`,
      onSubmit: async () => {
        const outcomes = await restore(bucket.name, isMarker ? { key } : { key, version });
        return outcomes.length > 0 ? "Restored the object." : "The object is the same already.";
      },
    });
  return html`
    ${
      !isMarker &&
      html`<${Button} kind="small" icon="drain" label="Download ${key} of ${time}"
        onClick=${() => downloadObject(bucket.name, object)} />`
    }
    ${
      isWritable(bucket) &&
      current === isMarker &&
      html`<${Button} kind="small" label="${verb} ${key} of ${time}" onClick=${ask}>${verb}<//>`
    }
  `;
}

/**
 * @param {Api.BucketDetails} bucket
 * @param {string} prefix
 * @param {Row[]} rows
 */
export function versionTable(bucket, prefix, rows) {
  const size = (/** @type {Row} */ { object }) =>
    bytes(object?.delete_marker ? undefined : object?.size_bytes);
  return table("Versions", rows, ({ key, object }) => `${object?.version} ${key}`, [
    { title: "Name", cell: (row) => objectName(bucket.name, { prefix, versions: "on" }, row) },
    { title: "State", cell: ({ object }) => object && state(object) },
    { title: "Size", cell: size },
    { title: "Modified", cell: ({ object }) => html`<${Ago} time=${object?.modified_at} />` },
    { title: "Actions", kind: "actions", cell: ({ object }) => object && actions(bucket, object) },
  ]);
}
