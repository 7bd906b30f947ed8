// The dialogs that create, edit, resize and delete a disk or a share.

import { useState } from "../vendor/preact-hooks.js";
import { FormDialog } from "../components/dialog.js";
import {
  Checkbox,
  Disclosure,
  NameField,
  Segments,
  TextField,
  useForm,
} from "../components/fields.js";
import { HoldWarnings, LockWarning } from "../components/guards.js";
import { Notice } from "../components/layout.js";
import { QuantityField, SIZE_UNITS, quantity, valueOf } from "../components/quantity.js";
import { DeletionOutcome, deletionMessage } from "../components/trash.js";
import { hasCode, path, send, withQuery } from "../lib/api.js";
import { changes, isUnchanged } from "../lib/changes.js";
import { bytes, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { link, navigate } from "../lib/router.js";
import { exchangeIf, seen, sendIf } from "../lib/seen.js";
import { INCOMPLETE } from "../lib/snapshots.js";
import {
  RuleFields,
  accessChange,
  accessQuestion,
  accessValues,
  ownerQuestion,
} from "./access-fields.js";
import { cutOffQuestion } from "./cut-off.js";
import { DiskFields, diskChange, diskSpec, diskValues } from "./disk-fields.js";
import { isWeaker, redundancyQuestion, together } from "./questions.js";
import { ScheduleFields, scheduleOf } from "./schedule-fields.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */

const DEFAULT_SIZE_BYTES = 10 * 2 ** 30;
const TYPES = Object.entries({ block: "Block device", nfs: "File share (NFS)" });
/** A fractional size of a new share is rounded up to this, which every block size divides. */
const SHARE_UNIT_BYTES = 65_536;

/** @param {{ type: string }} props the type that is chosen at first */
export function CreateDisk({ type }) {
  const form = useForm({
    name: "",
    type,
    size: quantity(DEFAULT_SIZE_BYTES, SIZE_UNITS),
    ...diskValues(),
    clustered: false,
    csv: false,
    rdm: false,
  });
  const { values, bind } = form;
  const isShare = values.type === "nfs";
  const size = valueOf(values.size, isShare ? SHARE_UNIT_BYTES : Number(values.blockSize)) ?? 0;
  const create = async () => {
    // What was typed for the other type is left out.
    const { exports } = values;
    const own = { ...values, ...(isShare ? { ...accessValues(), exports } : { exports: [] }) };
    const spec = diskSpec(values.name, size, own);
    const { clustered, csv, rdm } = values;
    const ofType = isShare ? { type: "nfs", block_size: undefined } : { clustered, csv, rdm };
    const { closed } = await send("POST", "/disks", { ...spec, ...ofType });
    navigate(link(isShare ? "shares" : "disks", values.name));
    return `Created ${values.name}.${closed ? " No host may use it yet." : ""}`;
  };
  const raw = size * Number(values.copies);
  const note = raw > 0 && `Takes up to ${bytes(raw)} of raw space, as it is written.`;
  return html`<${FormDialog} title="Add New Virtual Disk" wide note=${note}
    action=${isShare ? "Create share" : "Create disk"} onSubmit=${create}>
    <div class="columns fields">
      <${NameField} maxlength="128" ...${bind("name")} />
      <${QuantityField} label="Size" required ...${bind("size")} />
    </div>
    <${Segments} label="Type" options=${TYPES} ...${bind("type")} />
    <${DiskFields} form=${form} kind=${isShare ? "share" : "block"}
      sections=${!isShare && html`<${SharingFields} form=${form} />`}>
      <${ScheduleFields} form=${form} />
    <//>
  <//>`;
}

/** @param {{ form: Form<{ clustered: boolean, csv: boolean, rdm: boolean }> }} props */
function SharingFields({ form: { values, bind } }) {
  const chosen = [values.clustered && "Clustered", values.csv && "CSV", values.rdm && "RDM"];
  return html`<${Disclosure} title="Clustering"
    summary=${chosen.filter(Boolean).join(" · ") || "Off"}>
    <div class="columns fields">
      <${Checkbox} label="Clustered" hint="Several proxies serve it at once."
        ...${bind("clustered")} />
      <${Checkbox} label="Cluster Shared Volume" hint="For Windows; implies clustered."
        ...${bind("csv")} />
      <${Checkbox} label="Raw device mapping" hint="Only for named hosts; never shrunk."
        ...${bind("rdm")} />
    </div>
  <//>`;
}

/**
 * The disk with the hosts that are connected now, which may have come since its dialog opened.
 * @param {Api.DiskDetails} disk
 * @returns {Api.DiskDetails}
 */
function useHosts(disk) {
  const { clients } = useResource(path`/disks/${disk.name}`).data ?? disk;
  return { ...disk, clients };
}

/** @param {{ disk: Api.DiskDetails }} props */
export function EditDisk({ disk }) {
  const before = { ...diskValues(disk), clustered: disk.policy.clustered };
  const form = useForm(before);
  const { values, bind } = form;
  const save = async () => {
    /** @type {Api.DiskChange} */
    const change = {
      ...diskChange(disk.kind, before, values),
      ...changes({ schedule: scheduleOf(before) }, { schedule: scheduleOf(values) }),
      ...changes({ clustered: before.clustered }, { clustered: values.clustered }),
    };
    const answer = await sendIf(seen.disk(disk), "PATCH", path`/disks/${disk.name}`, change);
    return `Saved ${disk.name}.${"progress" in answer ? " Its data moves in the background." : ""}`;
  };
  const clustering =
    disk.kind === "block" &&
    html`<${Disclosure} title="Clustering" summary=${values.clustered ? "Clustered" : "Off"}>
      <${Checkbox} label="Clustered" disabled=${before.clustered} ...${bind("clustered")}
        hint="Several proxies serve it at once, but not over NVMe/TCP. It cannot be turned off." />
    <//>`;
  const isFinishing =
    before.description.startsWith(INCOMPLETE) && !values.description.startsWith(INCOMPLETE);
  const lacks = "Its import or restore has not finished. What it lacks will read as zeros.";
  const question = together(
    isFinishing && { warning: lacks, label: "Use it as it is" },
    ownerQuestion(disk.kind, before, values),
    cutOffQuestion(useHosts(disk), before, values),
    isWeaker(before, values) && redundancyQuestion(disk.name, values),
  );
  return html`<${FormDialog} title="Edit ${disk.name}" action="Save" wide onSubmit=${save}
    disabled=${isUnchanged(before, values)} question=${question}>
    <${DiskFields} form=${form} disk=${disk} sections=${clustering}>
      <${ScheduleFields} form=${form} />
    <//>
  <//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function EditAccess({ disk }) {
  const before = accessValues(disk.access);
  const form = useForm(before);
  const { values } = form;
  const [title, rules] = disk.kind === "share" ? ["Exports of", "exports"] : ["Access to", "rules"];
  const save = async () => {
    /** @type {Api.DiskChange} */
    const change = { access: accessChange(before, values) };
    await sendIf(seen.disk(disk), "PATCH", path`/disks/${disk.name}`, change);
    return `Saved the ${rules} of ${disk.name}.`;
  };
  const cutOff = cutOffQuestion(useHosts(disk), before, values);
  return html`<${FormDialog} title="${title} ${disk.name}" action="Save" wide onSubmit=${save}
    note="They also apply to hosts that are connected." disabled=${isUnchanged(before, values)}
    question=${together(accessQuestion(disk.kind, before, values), cutOff)}>
    <${RuleFields} form=${form} kind=${disk.kind} stored=${disk.access} />
  <//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function RenameDisk({ disk }) {
  const { values, bind } = useForm({ name: disk.name });
  const rename = async () => {
    await sendIf(seen.disk(disk), "POST", path`/disks/${disk.name}/rename`, values);
    navigate(link(disk.share ? "shares" : "disks", values.name));
    return `Renamed ${disk.name} to ${values.name}.`;
  };
  return html`<${FormDialog} title="Rename ${disk.name}" action="Rename"
    disabled=${values.name === disk.name} onSubmit=${rename}>
    <${NameField} ...${bind("name")} />
    <${Notice} tone="info">Disconnect its hosts first. They must connect to the new name.<//>
  <//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function ResizeDisk({ disk }) {
  const present = quantity(disk.size_bytes, SIZE_UNITS, disk.block_size);
  const { values, bind } = useForm({ size: present, sure: false });
  const size = valueOf(values.size, disk.block_size) || disk.size_bytes;
  const isSmaller = size < disk.size_bytes;
  // A share loses nothing: the cluster refuses a size below what its files take.
  const shrinks = isSmaller && !disk.share;
  const advice = disk.share
    ? `Its files take ${bytes(disk.share.used_bytes)}.`
    : "Connected hosts must rescan it to see it grow.";
  const resize = async () => {
    const body = { size_bytes: size, force: isSmaller };
    await sendIf(seen.disk(disk), "POST", path`/disks/${disk.name}/resize`, body);
    return `Resized ${disk.name} to ${bytes(size)}.`;
  };
  return html`<${FormDialog} title="Resize ${disk.name}" action=${isSmaller ? "Shrink" : "Resize"}
    danger=${shrinks} disabled=${size === disk.size_bytes || (shrinks && !values.sure)}
    onSubmit=${resize}>
    <${QuantityField} label="New size" required ...${bind("size")}
      hint="It is ${bytes(disk.size_bytes)} now. ${advice}" />
    ${
      shrinks &&
      html`<${Notice} tone="warn">
        Shrinking destroys the last ${bytes(disk.size_bytes - size)} of the disk. Shrink its file
        system first, and disconnect all hosts.
      <//>
      <${Checkbox} label="Destroy the data beyond the new size" ...${bind("sure")} />`
    }
  <//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function DeleteDisk({ disk }) {
  const { values, bind } = useForm({ name: "", force: false });
  const [isInUse, setInUse] = useState((disk.clients ?? []).length > 0);
  const [isHeld, setHeld] = useState(false);
  const remove = async () => {
    const target = withQuery(path`/disks/${disk.name}`, { force: values.force });
    const answer = await exchangeIf(seen.disk(disk), "DELETE", target).catch((cause) => {
      if (hasCode(cause, "held")) setHeld(true);
      else if (hasCode(cause, "force_required")) setInUse(true);
      else throw cause;
      throw new Error("Nothing was deleted: this needs your confirmation above.", { cause });
    });
    navigate(link(disk.kind === "share" ? "shares" : "disks"));
    return deletionMessage(disk.name, answer);
  };
  if (disk.protected) {
    return html`<${FormDialog} title="Delete ${disk.name}?" action="Delete disk" danger disabled>
      <${Notice} tone="info">This disk is protected. Edit it and turn the protection off first.<//>
    <//>`;
  }
  const clients = (disk.clients ?? []).map(({ name }) => name).join(", ");
  const snapshots = disk.snapshots ? ` and its ${plural(disk.snapshots, "snapshot")}` : "";
  const use = disk.kind === "bucket" ? "is not empty" : `is in use${clients && ` by ${clients}`}`;
  const needsForce = isInUse || isHeld;
  const consent =
    isInUse && disk.kind !== "bucket" ? "Disconnect its hosts and delete it" : "Delete it anyway";
  return html`<${FormDialog} title="Delete ${disk.name}?" action="Delete disk" danger
    disabled=${values.name !== disk.name || (needsForce && !values.force)} onSubmit=${remove}>
    <${DeletionOutcome} subject="${disk.name}${snapshots}" />
    ${!!disk.snapshots && html`<p class="muted">Its clones and backups keep their data.</p>`}
    ${disk.kind === "bucket" && html`<${LockWarning} bucket=${disk.name} />`}
    ${!!disk.snapshots && html`<${HoldWarnings} disk=${disk.name} />`}
    <${TextField} label="Type the disk's name to confirm" ...${bind("name")} />
    ${isInUse && html`<${Notice} tone="warn">The disk ${use}.<//>`}
    ${needsForce && html`<${Checkbox} label=${consent} ...${bind("force")} />`}
  <//>`;
}
