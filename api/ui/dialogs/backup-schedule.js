// The dialog that has the cluster back a disk, a class or its metadata up by itself.

import { FormDialog, openDialog } from "../components/dialog.js";
import { Checkbox, Segments, TextField, useForm } from "../components/fields.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { TierFields, tierValues, tiersOf } from "../components/tiers.js";
import { path, send, warnings } from "../lib/api.js";
import { sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { exchangeIf, seen } from "../lib/seen.js";
import { may } from "../lib/session.js";
import { ENCRYPT_HINT } from "./backup.js";

/** @import * as Api from "hedgerow-api" */

const KINDS = [
  ["disk", "A disk"],
  ["class", "A class"],
  ["metadata", "The metadata"],
];

/** @param {{ kind: string, name: string, second: boolean }} subject */
export function schedulePath({ kind, name, second }) {
  const owner = kind === "disk" && second ? "second" : kind;
  return path`/backup-schedules/${kind === "metadata" ? kind : `${owner}:${name}`}`;
}

/**
 * Asks before a schedule replaces another, or expires backups.
 * @param {{ preview: Api.BackupSchedulePreview, onSubmit: () => Promise<string> }} props
 */
function ConfirmSchedule({ preview, onSubmit }) {
  const paragraph = (/** @type {string} */ text) => html`<p>${withCommands(sentence(text))}.</p>`;
  return html`<${FormDialog} title="Replace the schedule?" action="Replace schedule" danger
    onSubmit=${onSubmit}>
    ${preview.warnings.map(paragraph)} ${preview.notes.map(paragraph)}
  <//>`;
}

/**
 * Sets the schedule at `where`, after a question if that replaces another or expires backups.
 * @param {string} where
 * @param {Api.BackupSchedule} schedule
 * @param {Api.ScheduledBackup} [present] the schedule that the dialog was opened with
 */
async function saveSchedule(where, schedule, present) {
  /** @type {Api.BackupSchedulePreview} */
  const preview = await send("POST", `${where}/preview`, schedule);
  const isEdit = present && schedulePath(present) === where;
  const replaced = preview.etag ? { etag: preview.etag, schedule: preview.replaces } : null;
  const what = seen.backupSchedule(where, isEdit ? present : replaced);
  const store = async () => {
    const answer = await exchangeIf(what, "PUT", where, schedule);
    // Those of the preview have been read, or are what the form shows.
    const unseen = answer.warnings.filter((text) => !preview.warnings.includes(text));
    if (unseen.length > 0) warnings.set(unseen);
    return `Scheduled backups to ${schedule.target}.`;
  };
  const isPlainEdit =
    isEdit && !present.expiry_paused && present.schedule.target === schedule.target;
  const asks = preview.expiring_count !== 0 || (preview.replaces && !isPlainEdit);
  if (!asks || preview.warnings.length === 0) return store();
  return openDialog(ConfirmSchedule, { preview, onSubmit: store });
}

const SECOND = {
  label: "Second schedule",
  hint: "Leaves the disk's first schedule, which must have another target.",
};

/** @param {{ present?: Api.ScheduledBackup }} props */
export function ScheduleBackups({ present }) {
  const old = present?.schedule;
  const { values, bind, set } = useForm({
    kind: present?.kind ?? "disk",
    name: present?.name ?? "",
    target: old?.target ?? "",
    every: quantity(old?.every_seconds ?? TIME_UNITS.days, TIME_UNITS),
    at: new Date(1000 * (old?.at_seconds ?? 0)).toISOString().slice(11, 16),
    last: String(old ? (old.keep_last ?? "") : 7),
    age: old?.keep_within_seconds
      ? quantity(old.keep_within_seconds, TIME_UNITS)
      : { amount: "", unit: "days", units: TIME_UNITS },
    tiers: tierValues(old?.keep_tiers),
    second: present?.second ?? false,
    encrypt: old?.encrypt ?? false,
  });
  const { kind } = values;
  const targets = useList("/backup-targets");
  const disks = useList(kind === "disk" && "/disks");
  const classes = useList(kind === "class" && "/classes");
  const target = values.target || (targets.data?.items[0]?.name ?? "");
  const save = async () => {
    const [hours = 0, minutes = 0] = values.at.split(":").map(Number);
    /** @type {Api.BackupSchedule} */
    const schedule = {
      target,
      every_seconds: valueOf(values.every) || 0,
      at_seconds: 3600 * hours + 60 * minutes,
      keep_last: values.last === "" ? null : Number(values.last),
      keep_within_seconds: valueOf(values.age),
      ...tiersOf(values.tiers),
      encrypt: values.encrypt,
      skip_lost: old?.skip_lost ?? false,
    };
    return saveSchedule(schedulePath(values), schedule, present);
  };
  return html`<${FormDialog} title="Schedule backups" action="Save schedule" onSubmit=${save}
    disabled=${values.last === "" && values.age.amount === "" && !tiersOf(values.tiers).keep_tiers}>
    ${
      may("administer") &&
      html`<${Segments} label="Back up" options=${KINDS} value=${kind}
        onValue=${(/** @type {string} */ chosen) => set({ kind: chosen, name: "" })} />`
    }
    ${
      kind !== "metadata" &&
      html`<${NameChoice} label=${kind === "disk" ? "Disk" : "Class"} required
        list=${kind === "disk" ? disks : classes} none="Choose a ${kind}" ...${bind("name")} />`
    }
    <${NameChoice} label="Target" required list=${targets} none="Choose a target"
      ...${bind("target")} value=${target} />
    <div class="columns fields">
      <${QuantityField} label="Every" required ...${bind("every")} />
      <${TextField} label="Counted from (UTC)" required pattern="([01][0-9]|2[0-3]):[0-5][0-9]"
        title="A time such as 02:30" ...${bind("at")} />
    </div>
    <div class="columns fields">
      <${TextField} label="Keep the newest" inputmode="numeric" pattern="[1-9][0-9]{0,8}"
        title="A whole number, 1 or more" ...${bind("last")} />
      <${QuantityField} label="Keep those younger than" ...${bind("age")} />
    </div>
    <${TierFields} ...${bind("tiers")} />
    ${kind === "disk" && html`<${Checkbox} ...${SECOND} ...${bind("second")} />`}
    ${
      kind !== "metadata" &&
      html`<${Checkbox} label="Encrypt" hint=${ENCRYPT_HINT} ...${bind("encrypt")} />`
    }
  <//>`;
}
