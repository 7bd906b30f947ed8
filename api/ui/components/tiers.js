// The fields for tiers of retention, which snapshots and backups share.

import { html } from "../lib/html.js";
import { TIERS } from "../lib/snapshots.js";
import { TextField } from "./fields.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {Record<string, string>} TierValues */

/**
 * @param {Api.RetentionTiers} [tiers]
 * @returns {TierValues}
 */
export function tierValues(tiers) {
  const text = (count = 0) => (count < 0 ? "all" : String(count || ""));
  return Object.fromEntries(TIERS.map((name) => [name, text(tiers?.[name])]));
}

/**
 * The key `keep_tiers` of a request; nothing if no tier is filled in.
 * @param {TierValues} values
 * @returns {{ keep_tiers?: Api.RetentionTiers }}
 */
export function tiersOf(values) {
  const count = (text = "") => (text === "all" ? -1 : Number(text));
  const tiers = Object.fromEntries(TIERS.map((name) => [name, count(values[name])]));
  return Object.values(tiers).some(Boolean) ? { keep_tiers: tiers } : {};
}

/** @param {{ value: TierValues, onValue: (value: TierValues) => void }} props */
export function TierFields({ value, onValue }) {
  const field = (/** @type {string} */ name) =>
    html`<${TextField} label="Keep ${name}" pattern="all|[0-9]{1,6}" value=${value[name]}
      title="A whole number, or all"
      onValue=${(/** @type {string} */ text) => onValue({ ...value, [name]: text })} />`;
  return html`<div class="tiers">${TIERS.map(field)}</div>`;
}
