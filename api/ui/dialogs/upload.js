// The dialog that uploads files to a bucket.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, Field, TextField, useForm } from "../components/fields.js";
import { Incomplete, runTransfer } from "../components/transfers.js";
import { bytes, plural, printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { KEY_BYTES_MAX, UPLOAD_BYTES_MAX, exists, objectPath, upload } from "../lib/objects.js";

/** @import { InputEvent } from "../components/fields.js" */

/** Names in one list of a message. */
const NAMES_SHOWN = 10;

/** @param {File[]} files */
function names(files) {
  const shown = files.slice(0, NAMES_SHOWN).map(({ name }) => printable(name));
  const more = files.length - shown.length;
  return shown.join(", ") + (more > 0 ? ` and ${more} more` : "");
}

/**
 * Says what became of each file, after the upload has stopped at `files[at]`.
 * @param {File[]} files
 * @param {number} at
 * @param {string} reason
 */
function incomplete(files, at, reason) {
  const rest = files.slice(at + 1);
  const sentences = [
    `Stored: ${names(files.slice(0, at))}.`,
    rest.length > 0 && `Not sent: ${names(rest)}.`,
    `It stopped at ${names([files[at]])}. ${reason}`,
  ];
  return new Incomplete(sentences.filter(Boolean).join(" "));
}

/**
 * Rejects if the cluster would refuse the file, so that it is not sent in vain.
 * @param {string} bucket
 * @param {string} key
 * @param {File} file
 * @param {boolean} replace
 */
async function check(bucket, key, file, replace) {
  if (file.size > UPLOAD_BYTES_MAX) {
    throw new Error(`${file.name} is larger than ${bytes(UPLOAD_BYTES_MAX)}. Use an S3 client.`);
  }
  if (new Blob([key]).size > KEY_BYTES_MAX) {
    throw new Error(`With its folder, the name of ${file.name} is over ${KEY_BYTES_MAX} bytes.`);
  }
  if (!replace && (await exists(bucket, key))) {
    throw new Error(`${key} exists already. Choose to replace it, or another folder.`);
  }
}

/** @param {{ bucket: string, prefix: string }} props */
export function UploadObjects({ bucket, prefix }) {
  const { values, bind, set } = useForm({
    files: /** @type {File[]} */ ([]),
    folder: prefix,
    replace: false,
  });
  const { files, folder, replace } = values;
  const total = files.reduce((sum, file) => sum + file.size, 0);
  const keyOf = (/** @type {File} */ { name }) => folder.replace(/(?<=[^/])$/, "/") + name;
  const start = async () => {
    for (const file of files) await check(bucket, keyOf(file), file, replace);
    const what = files.length === 1 ? files[0].name : plural(files.length, "file");
    void runTransfer(`Upload of ${what}`, total, async (progress) => {
      for (const [at, file] of files.entries()) {
        await upload(objectPath(bucket, keyOf(file)), file, replace, progress).catch((error) => {
          const reason = progress.signal.aborted ? "" : error.message;
          throw at > 0 ? incomplete(files, at, reason) : error;
        });
      }
    });
  };
  const choose = (/** @type {InputEvent} */ event) =>
    set({ files: [...(event.currentTarget.files ?? [])] });
  const note = files.length > 0 && `${plural(files.length, "file")}, ${bytes(total)}`;
  return html`<${FormDialog} title="Upload to ${bucket}" action="Upload" note=${note}
    onSubmit=${start}>
    <${Field} label="Files" hint="Up to ${bytes(UPLOAD_BYTES_MAX)} each.">
      ${(/** @type {object} */ own) =>
        html`<input type="file" multiple required onChange=${choose} ...${own} />`}
    <//>
    <${TextField} label="Folder" placeholder="The top of the bucket" ...${bind("folder")}
      hint="A new folder appears with its first object." />
    <${Checkbox} label="Replace objects of the same name" ...${bind("replace")} />
  <//>`;
}
