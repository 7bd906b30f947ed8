// Times at which the cluster plans to do something.

import { absoluteTime, relativeTime } from "./format.js";

/** @import * as Api from "hedgerow-api" */

/** `relativeTime` calls anything nearer than this "just now". */
const IMMINENT_MS = 10_000;

/** @param {string} time */
const isAhead = (time) => Date.parse(time) - Date.now() > IMMINENT_MS;

/**
 * Such as "in 5 min". Work that is late is due "now", and not in the past.
 * @param {string} time
 */
export function dueTime(time) {
  return isAhead(time) ? relativeTime(time) : "now";
}

/**
 * A sentence, or nothing for a node whose maintenance has no known end.
 * @param {Pick<Api.Node, "maintenance_ends_at">} node
 */
export function maintenanceEnd({ maintenance_ends_at: time }) {
  if (!time) return "";
  return isAhead(time)
    ? `Maintenance ends ${relativeTime(time)} (${absoluteTime(time)}).`
    : `Maintenance has reached its planned end (${absoluteTime(time)}).`;
}
