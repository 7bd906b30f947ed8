// The little Markdown that the API writes: commands in its messages, and in its reference
// paragraphs, bullet lists, `code` and **bold**.

import { plainWords } from "../lib/format.js";
import { html } from "../lib/html.js";

/**
 * A message in `plainWords`, with what it has between backticks set as code.
 * @param {string} text
 */
export function withCommands(text) {
  const parts = plainWords(text).split(/`([^`]+)`/);
  return parts.map((part, index) => (index % 2 === 0 ? part : html`<code>${part}</code>`));
}

/** @param {string} [text] */
export function inline(text = "") {
  return text.split(/(`[^`]+`|\*\*[^*]+\*\*)/).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("`")) return html`<code>${part.slice(1, -1)}</code>`;
    return html`<strong>${part.slice(2, -2)}</strong>`;
  });
}

/** @param {string} text */
function block(text) {
  const [lead, ...items] = text.split(/^[-*] /m);
  return html`
    ${lead && html`<p>${inline(lead)}</p>`}
    ${items.length > 0 && html`<ul>${items.map((item) => html`<li>${inline(item)}</li>`)}</ul>`}
  `;
}

/** @param {{ text?: string }} props */
export function Prose({ text }) {
  return text && html`<div class="prose">${text.split(/\n\s*\n/).map(block)}</div>`;
}
