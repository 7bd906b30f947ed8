// The questions that a change of a disk asks about its copies, its size and its connected hosts.

import { bytes, capitalise, plural } from "../lib/format.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Question } from "../components/dialog.js" */
/** @typedef {{ copies: string, erasure: string }} Redundancy */

/** The names that one question lists. */
const NAMES_MAX = 5;

/**
 * One question that asks all of these.
 * @param {(Question | false)[]} questions
 * @returns {Question | false}
 */
export function together(...questions) {
  const asked = questions.filter((question) => question !== false);
  const labels = asked.map(({ label }) => label[0].toLowerCase() + label.slice(1));
  const warning = asked.map((question) => question.warning).join(" ");
  return asked.length > 0 && { warning, label: capitalise(labels.join(", and ")) };
}

/** @param {string[]} names */
export function listed(names) {
  const more = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "";
  return names.slice(0, NAMES_MAX).join(", ") + more;
}

/**
 * The failed nodes that all of the data survives: new data is copies, and older data may be coded.
 * @param {Redundancy} redundancy
 */
function failuresSurvived({ copies, erasure }) {
  const parity = erasure.split("+")[1];
  return Math.min(Number(copies) - 1, parity ? Number(parity) : Infinity);
}

/**
 * Whether `after` has fewer copies, or survives fewer failures.
 * @param {Redundancy} before
 * @param {Redundancy} after
 */
export function isWeaker(before, after) {
  const hasFewer = Number(after.copies) < Number(before.copies);
  return hasFewer || failuresSurvived(after) < failuresSurvived(before);
}

/**
 * @param {string} subject the disks that get the weaker policy `after`
 * @param {Redundancy} after
 * @returns {Question}
 */
export function redundancyQuestion(subject, after) {
  const [copies, failures] = [Number(after.copies), failuresSurvived(after)];
  const coding = after.erasure === "off" ? "" : ` and erasure coding ${after.erasure}`;
  const loss = failures === 0 ? "one failed node loses" : `${failures + 1} failed nodes can lose`;
  const policy = `With ${plural(copies, "copy", "copies")}${coding}`;
  const warning = `This lowers the redundancy of ${subject}. ${policy}, ${loss} data.`;
  return { warning, label: "Lower the redundancy" };
}

/**
 * @param {Api.DiskDetails} disk
 * @param {Api.Snapshot} snapshot
 * @returns {Question | false}
 */
export function shrinkQuestion(disk, snapshot) {
  if (disk.kind === "bucket" || snapshot.size_bytes >= disk.size_bytes) return false;
  const [from, to] = [bytes(disk.size_bytes), bytes(snapshot.size_bytes)];
  const warning = `The revert shrinks ${disk.name} from ${from} to ${to}, the snapshot's size.`;
  return { warning, label: `Shrink it to ${to}` };
}
