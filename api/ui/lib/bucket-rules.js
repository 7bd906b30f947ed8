// A bucket's lifecycle and notification rules: their effect in words, and edits of their lists.

import { bytes, plural, printable } from "./format.js";

/** @import * as Api from "hedgerow-api" */

/** The events that a rule can name, by family. The family's `*` stands for all of its kinds. */
export const EVENT_FAMILIES = {
  "s3:ObjectCreated:*": "Created",
  "s3:ObjectRemoved:*": "Deleted",
  "s3:LifecycleExpiration:*": "Expired",
};

/** @param {string} event S3's name */
export function eventLabel(event) {
  const [, label] = Object.entries(EVENT_FAMILIES).find(([name]) => name === event) ?? [];
  return label ?? event.replace(/^s3:/, "");
}

/**
 * The conditions that an object must meet; none if the rule applies to every object.
 * @param {Partial<Api.LifecycleRule> & { suffix?: string | null }} rule
 */
export function conditions({ prefix, suffix, tags, larger_than: least, smaller_than: most }) {
  return [
    prefix && `Prefix ${prefix}`,
    suffix && `Suffix ${suffix}`,
    ...Object.entries(tags ?? {}).map(([key, value]) => `Tag ${key}=${value}`),
    least != null && `Larger than ${bytes(least)}`,
    most != null && `Smaller than ${bytes(most)}`,
  ].flatMap((text) => (text ? printable(text) : []));
}

/**
 * What a lifecycle rule deletes.
 * @param {Api.LifecycleRule} rule
 */
export function deletions({ days, date, noncurrent_days: old, noncurrent_kept: kept, ...rule }) {
  const except = kept ? `, except the newest ${kept}` : "";
  return [
    days && `Objects after ${plural(days, "day")}`,
    date && `From ${date.slice(0, 10)}, objects of any age`,
    old && `Noncurrent versions after ${plural(old, "day")}${except}`,
    rule.lone_markers && "Delete markers without versions",
    rule.upload_days && `Unfinished uploads after ${plural(rule.upload_days, "day")}`,
  ].flatMap((text) => text || []);
}

/**
 * The list with one rule added, replaced or removed, and all others as they are.
 * @template {object} R
 * @param {R[]} rules as the server has them now
 * @param {R | undefined} seen the rule as the user saw it; none to add one
 * @param {R | undefined} wanted none to remove `seen`
 * @throws if `seen` is no longer among the rules
 */
export function withRule(rules, seen, wanted) {
  const added = wanted ? [wanted] : [];
  if (!seen) return [...rules, ...added];
  const index = rules.findIndex((rule) => JSON.stringify(rule) === JSON.stringify(seen));
  if (index >= 0) return rules.toSpliced(index, 1, ...added);
  throw new Error("This rule was changed or removed meanwhile. Cancel to see the present rules.");
}
