// Makes one change to each of several disks, and collects a result for each.
//
// Invariant: one disk's failure does not keep the others from their change.

import { sentence } from "./format.js";
import { Conflict } from "./seen.js";

/** @typedef {{ name: string, tone: "ok" | "warn" | "bad" | "info", text: string }} Result */

/**
 * @template T
 * @typedef {object} Change
 * @property {(disk: T) => Promise<{ warnings: string[] }>} apply
 * @property {string} done the text of a success
 * @property {(disk: T) => string | false} [obstacle] why a disk is skipped
 */

/**
 * One disk after another, so that the user can stop the rest.
 * @template {{ name: string }} T
 * @param {T[]} disks
 * @param {Change<T>} change
 * @param {AbortSignal} cancel
 */
export async function changeEach(disks, { apply, done, obstacle }, cancel) {
  /** @type {(disk: T) => Promise<Omit<Result, "name">>} */
  const attempt = async (disk) => {
    const reason = obstacle?.(disk) || (cancel.aborted && "You cancelled.");
    if (reason) return { tone: "info", text: `Skipped. ${reason}` };
    try {
      const warnings = (await apply(disk)).warnings.map((text) => `${sentence(text)}.`);
      return { tone: warnings.length > 0 ? "warn" : "ok", text: [done, ...warnings].join(" ") };
    } catch (error) {
      const facts = error instanceof Conflict ? error.differences : [];
      const present = facts.map(([label, now, was]) => ` ${label}: ${now} (was ${was}).`).join("");
      return { tone: "bad", text: /** @type {Error} */ (error).message + present };
    }
  };
  /** @type {Result[]} */
  const results = [];
  for (const disk of disks) results.push({ name: disk.name, ...(await attempt(disk)) });
  return results;
}
