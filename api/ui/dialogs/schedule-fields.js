// The fields of a disk's schedule of snapshots.

import { Segments } from "../components/fields.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { TierFields, tierValues, tiersOf } from "../components/tiers.js";
import { isUnchanged } from "../lib/changes.js";
import { html } from "../lib/html.js";
import { BACKUP_SCHEDULES, scheduleSummary } from "../lib/snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @typedef {ReturnType<typeof scheduleValues>} ScheduleValues */

const CHOICES = [
  ["none", "None"],
  ...[...BACKUP_SCHEDULES.keys()].map((name) => [name, name]),
  ["custom", "Custom"],
];

/** @param {Api.SnapshotSchedule | null} [schedule] */
export function scheduleValues(schedule) {
  const plain = schedule?.keep_tiers ? null : schedule;
  const known = [...BACKUP_SCHEDULES].find(([, one]) => plain && isUnchanged(one, plain));
  return {
    backup: schedule ? (known?.[0] ?? "custom") : "none",
    every: quantity(schedule?.every_seconds ?? TIME_UNITS.hours, TIME_UNITS),
    keep: quantity(schedule?.keep_seconds ?? 7 * TIME_UNITS.days, TIME_UNITS),
    tiers: tierValues(schedule?.keep_tiers),
  };
}

/**
 * @param {ScheduleValues} values
 * @returns {Api.SnapshotSchedule | null}
 */
export function scheduleOf({ backup, every, keep, tiers }) {
  if (backup !== "custom") return BACKUP_SCHEDULES.get(backup) ?? null;
  const times = { every_seconds: valueOf(every) || 0, keep_seconds: valueOf(keep) || 0 };
  return { ...times, ...tiersOf(tiers) };
}

/**
 * Throws if the cluster would refuse the schedule. An import sets it only after the upload.
 * @param {Api.SnapshotSchedule | null} [schedule]
 */
export function checkSchedule(schedule) {
  if (!schedule) return;
  if (schedule.every_seconds < 1) throw new Error("Snapshots must be at least a second apart.");
  if (schedule.keep_seconds < schedule.every_seconds) {
    throw new Error("Scheduled snapshots must be kept for at least one interval.");
  }
}

/** @param {{ form: Form<ScheduleValues> }} props */
export function ScheduleFields({ form: { values, bind } }) {
  const schedule = scheduleOf(values);
  const hint = schedule
    ? `${scheduleSummary({ schedule })}. They are lost with the cluster: schedule backups as well.`
    : "No snapshots are taken on a schedule.";
  return html`<${Segments} label="Local snapshots" options=${CHOICES} hint=${hint}
      ...${bind("backup")} />
    ${
      values.backup === "custom" &&
      html`<div class="columns fields">
        <${QuantityField} label="Take a snapshot every" required ...${bind("every")} />
        <${QuantityField} label="Keep each for" required ...${bind("keep")} />
      </div>
      <${TierFields} ...${bind("tiers")} />`
    }`;
}
