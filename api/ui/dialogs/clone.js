// The dialogs that make a new disk from a snapshot: a clone, or a read-only export.

import { FormDialog } from "../components/dialog.js";
import { NameField, useForm } from "../components/fields.js";
import { QuantityField, SIZE_UNITS, quantity, valueOf } from "../components/quantity.js";
import { path, send } from "../lib/api.js";
import { bytes } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link, navigate } from "../lib/router.js";
import { asDiskName, snapshotLabel } from "../lib/snapshots.js";
import { ownerQuestion } from "./access-fields.js";
import { DiskFields, diskChange, diskValues } from "./disk-fields.js";

/** @import * as Api from "hedgerow-api" */

/**
 * @param {string} parent
 * @param {Api.CloneSpec} spec
 */
async function createClone(parent, spec) {
  const { kind } = await send("POST", path`/disks/${parent}/clones`, spec);
  navigate(link(kind === "bucket" ? "buckets" : "disks", spec.name));
  return `Created ${spec.name}.`;
}

/** @param {{ disk: Api.DiskDetails, snapshot?: Api.Snapshot }} props by default the disk now */
export function CloneDisk({ disk, snapshot }) {
  const before = { ...diskValues(disk), description: "", isProtected: false };
  const size = (snapshot ?? disk).size_bytes;
  const form = useForm({ name: "", size: quantity(null, SIZE_UNITS), ...before });
  const { values, bind } = form;
  const clone = () =>
    createClone(disk.name, {
      ...diskChange(disk.kind, before, values),
      name: values.name,
      description: values.description,
      snapshot: snapshot?.name,
      size_bytes: valueOf(values.size, disk.block_size),
    });
  const note = "Copies nothing. The policy applies to what is written to the clone.";
  return html`<${FormDialog} title="Clone ${snapshot ? snapshotLabel(snapshot) : disk.name}" wide
    action="Create clone" note=${note} onSubmit=${clone}
    question=${ownerQuestion(disk.kind, before, values)}>
    <div class="columns fields">
      <${NameField} maxlength="128" ...${bind("name")} />
      ${
        disk.kind !== "bucket" &&
        html`<${QuantityField} label="Size" placeholder="The same" hint="${bytes(size)}, or more."
          ...${bind("size")} />`
      }
    </div>
    <${DiskFields} form=${form} disk=${disk} />
  <//>`;
}

/** @param {{ disk: Api.DiskDetails, snapshot: Api.Snapshot }} props */
export function ExportSnapshot({ disk, snapshot }) {
  const label = snapshotLabel(snapshot);
  const { values, bind } = useForm({ name: asDiskName(label) });
  const create = () =>
    createClone(snapshot.disk, {
      name: values.name,
      snapshot: snapshot.name,
      read_only: true,
      description: `read-only export of ${label}`,
    });
  if (disk.kind === "bucket") {
    return html`<${FormDialog} title="Export ${label}" action="Export read-only" onSubmit=${create}>
      <p class="muted">Serves the snapshot as a read-only bucket, until that is deleted.</p>
      <${NameField} label="Name of the new bucket" maxlength="63" ...${bind("name")} />
    <//>`;
  }
  return html`<${FormDialog} title="Export ${label}" action="Export read-only" onSubmit=${create}>
    <p class="muted">
      Serves the snapshot as a read-only disk, to the hosts that may use ${snapshot.disk}. Delete
      ${" "}that new disk to end the export.
    </p>
    <${NameField} label="Name of the new disk" maxlength="128" ...${bind("name")} />
    ${
      disk.kind === "share"
        ? html`<p class="hint">Mounted hosts already find it in <code>.snapshot</code>.</p>`
        : html`<p class="hint">
            Mount ext4 with <code class="nowrap">-o ro,noload</code> and XFS with
            ${" "}<code class="nowrap">-o ro,norecovery,nouuid</code>.
          </p>`
    }
  <//>`;
}
