// A table whose rows turn into labelled blocks where it is too narrow for its columns.

import { html } from "../lib/html.js";

/** @import { View } from "../lib/html.js" */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => View} cell
 * @property {"number" | "actions" | "wide" | "double" | "minor"} [kind] in a narrow table, a wide
 *   column gets a line, a double one two cells, and a minor one is hidden
 */

/**
 * The first column names the row. A false column is left out.
 * @template T
 * @param {string} label
 * @param {T[]} rows
 * @param {(row: T) => string | number} key
 * @param {(Column<T> | false)[]} columns
 */
export function table(label, rows, key, columns) {
  const shown = columns.filter((column) => column !== false);
  const heading = (/** @type {Column<T>} */ { title, kind }) =>
    html`<th scope="col" class=${kind}>
      <span class=${kind === "actions" ? "visually-hidden" : undefined}>${title}</span>
    </th>`;
  const line = (/** @type {T} */ row) =>
    html`<tr key=${key(row)}>
      ${shown.map(
        (one) => html`<td class=${one.kind} data-label=${one.title}>${one.cell(row)}</td>`,
      )}
    </tr>`;
  return html`<div class="table">
    <table aria-label=${label}>
      <thead><tr>${shown.map(heading)}</tr></thead>
      <tbody>${rows.map(line)}</tbody>
    </table>
  </div>`;
}

/**
 * A cell with a second, quieter line.
 * @param {View} first
 * @param {View} second
 */
export function twoLines(first, second) {
  return html`<div>${first}</div>${second && html`<div class="muted small clamp">${second}</div>`}`;
}
