// What deduplication and compression each save.

import { bytes } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Stat } from "./layout.js";

/** @import * as Api from "hedgerow-api" */

/**
 * @param {number} saved
 * @param {number} whole
 * @param {string} noun
 */
function share(saved, whole, noun) {
  if (!(whole > 0)) return "No data";
  return `${Math.floor((saved / whole) * 100)} % of ${bytes(whole)} ${noun}`;
}

/** @param {Api.Savings | null | undefined} savings nothing is shown until they are known */
export function savingsFigures(savings) {
  if (!savings) return false;
  const { deduplication_bytes: shared, compression_bytes: compressed } = savings;
  return html`<section class="columns stats" aria-label="Space saved, of one copy">
    <${Stat} label="Saved by deduplication" value=${bytes(shared)}
      detail=${share(shared, savings.logical_bytes, "of data")} />
    <${Stat} label="Saved by compression" value=${bytes(compressed)}
      detail=${share(compressed, savings.logical_bytes - shared, "of unique data")} />
  </section>`;
}
