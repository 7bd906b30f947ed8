// The dialogs that import a raw image into a new disk, and download a snapshot's image.

import { Copyable } from "../components/copy.js";
import { FormDialog } from "../components/dialog.js";
import { Checkbox, Field, NameField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { runTransfer } from "../components/transfers.js";
import { bytes, shellQuote } from "../lib/format.js";
import { html } from "../lib/html.js";
import {
  BUFFERED_BYTES_MAX,
  canStreamToFile,
  foreignFormat,
  prepareDownload,
  prepareImport,
} from "../lib/images.js";
import { asDiskName, snapshotLabel } from "../lib/snapshots.js";
import { DiskFields, diskSpec, diskValues } from "./disk-fields.js";
import { ScheduleFields, checkSchedule } from "./schedule-fields.js";

/** @import * as Api from "hedgerow-api" */
/** @import { InputEvent } from "../components/fields.js" */

/** The cluster's limit. The description is sent last, so it is checked before the upload. */
const DESCRIPTION_BYTES_MAX = 1024;

/** @param {File} [file] */
function suggestedName(file) {
  return asDiskName(file?.name.replace(/\.[^.]*$/, "") ?? "");
}

export function ImportImage() {
  const form = useForm({
    file: /** @type {File | undefined} */ (undefined),
    format: /** @type {string | undefined} */ (undefined),
    isRaw: false,
    name: "",
    ...diskValues(),
  });
  const { values, bind, set } = form;
  const { file, format, name } = values;
  const block = Number(values.blockSize);
  const size = Math.ceil((file?.size ?? 0) / block) * block;
  const choose = async (/** @type {InputEvent} */ event) => {
    const chosen = event.currentTarget.files?.[0];
    if (name === suggestedName(file)) set({ name: suggestedName(chosen) });
    const found = chosen && (await foreignFormat(chosen).catch(() => undefined));
    set({ file: chosen, format: found, isRaw: false });
  };
  const start = async () => {
    if (!file?.size) throw new Error("The file is empty.");
    if (new Blob([values.description]).size > DESCRIPTION_BYTES_MAX) {
      throw new Error(`A description has at most ${DESCRIPTION_BYTES_MAX} bytes.`);
    }
    const spec = diskSpec(name, size, values);
    checkSchedule(spec.schedule);
    const work = await prepareImport(file, spec);
    void runTransfer(`Import of ${name}`, file.size, work);
  };
  const note = size > 0 && `Makes a disk of ${bytes(size)}. Zeros are not sent.`;
  return html`<${FormDialog} title="Import a raw image" action="Import" wide note=${note}
    disabled=${Boolean(format) && !values.isRaw} onSubmit=${start}>
    <div class="columns fields">
      <${Field} label="Image file" hint="Uncompressed, as dd writes it.">
        ${(/** @type {object} */ own) =>
          html`<input type="file" required onChange=${choose} ...${own} />`}
      <//>
      <${NameField} maxlength="128" ...${bind("name")} />
    </div>
    ${
      format &&
      html`<${Notice} tone="warn">
          This looks like a ${format} file. Unpack it, or convert it with
          ${" "}<code>qemu-img convert -O raw</code>, first.
        <//>
        <${Checkbox} label="Import its bytes as they are" ...${bind("isRaw")} />`
    }
    <${DiskFields} form=${form}><${ScheduleFields} form=${form} /><//>
  <//>`;
}

/** @param {{ snapshot: Api.Snapshot }} props */
export function DownloadImage({ snapshot }) {
  const [label, size] = [snapshotLabel(snapshot), snapshot.size_bytes];
  const isTooLarge = size > BUFFERED_BYTES_MAX && !canStreamToFile();
  const start = async () => {
    const work = await prepareDownload(snapshot);
    if (work) void runTransfer(`Download of ${label}`, size, work);
  };
  const operands = [...(label.startsWith("-") ? ["--"] : []), label, `${label}.raw`];
  const command = `hedgerow disk export ${operands.map(shellQuote).join(" ")}`;
  return html`<${FormDialog} title="Download ${label}" action="Download" disabled=${isTooLarge}
    onSubmit=${start}>
    <p>The raw image takes ${bytes(size)}, zeros included.</p>
    ${
      isTooLarge &&
      html`<${Notice} tone="info">
        Above ${bytes(BUFFERED_BYTES_MAX)}, a download needs Chrome or Edge, and HTTPS.
      <//>`
    }
    <p class="muted">The CLI skips the zeros, and writes a sparse file:</p>
    <${Copyable} label="the command" text=${command} />
  <//>`;
}
