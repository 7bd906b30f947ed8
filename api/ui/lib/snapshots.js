// Names, addresses and schedules of snapshots.

import { path } from "./api.js";
import { period } from "./format.js";
import { dueTime } from "./planned.js";

/** @import * as Api from "hedgerow-api" */

const DAY_SECONDS = 86_400;
const DISK_NAME_LENGTH_MAX = 128;

/** The start of the description of a disk that an import or a restore is still filling. */
export const INCOMPLETE = "INCOMPLETE";

/** The tiers of retention. */
export const TIERS = /** @type {const} */ (["hourly", "daily", "weekly", "monthly", "yearly"]);

/**
 * Such as "7 daily" and "all yearly".
 * @param {Api.RetentionTiers} [tiers]
 */
export function tierPhrases(tiers = {}) {
  const kept = TIERS.filter((name) => tiers[name]);
  return kept.map((name) => `${tiers[name] === -1 ? "all" : tiers[name]} ${name}`);
}

/** The choices of `disk create --backup`. */
export const BACKUP_SCHEDULES = new Map(
  Object.entries({ "2w": 14, "1mo": 30, "2mo": 60, "6mo": 180 }).map(([name, days]) => [
    name,
    { every_seconds: DAY_SECONDS, keep_seconds: days * DAY_SECONDS },
  ]),
);

/** @param {Api.Snapshot} snapshot */
export function snapshotLabel({ disk, name }) {
  return `${disk}@${name}`;
}

/** @param {Api.Snapshot} snapshot */
export function snapshotPath({ disk, name }) {
  return path`/disks/${disk}/snapshots/${name}`;
}

/** @param {Api.DiskParent} parent its names are empty if the user may not see them */
export function parentLabel({ disk, snapshot }) {
  if (!disk) return "a disk of another owner";
  return snapshot ? `${disk}@${snapshot}` : disk;
}

/**
 * A snapshot's name that ends with the time, in UTC.
 * @param {string} prefix
 */
export function timedName(prefix) {
  return `${prefix}-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}`;
}

/**
 * The nearest text that a disk may have as its name.
 * @param {string} text
 */
export function asDiskName(text) {
  return text
    .toLowerCase()
    .replace(/[^a-z0-9.-]+/g, "-")
    .slice(0, DISK_NAME_LENGTH_MAX);
}

/** @param {Pick<Api.DiskDetails, "schedule" | "next_snapshot_at">} disk */
export function scheduleSummary({ schedule, next_snapshot_at: time }) {
  if (!schedule) return "No schedule";
  const [every, keep] = [period(schedule.every_seconds), period(schedule.keep_seconds)];
  const next = time ? `. The next is due ${dueTime(time)}` : "";
  const kept = [keep, ...tierPhrases(schedule.keep_tiers)].join(", ");
  return `A snapshot every ${every.replace(/^1 /, "")}, kept for ${kept}${next}`;
}
