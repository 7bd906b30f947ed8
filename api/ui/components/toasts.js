// Short messages that confirm an action or report its failure.

import { warnings } from "../lib/api.js";
import { html } from "../lib/html.js";
import { reloadAll } from "../lib/resource.js";
import { session } from "../lib/session.js";
import { Store, useStore } from "../lib/store.js";
import { Icon } from "./icon.js";
import { Button } from "./layout.js";
import { withCommands } from "./prose.js";

/** @typedef {{ id: number, tone: "ok" | "warn" | "bad", text: string }} Toast */

/** Long enough to read a sentence. A warning or an error stays until it is dismissed. */
const SHOWN_MS = 5000;
/** More would cover a phone's screen. */
const TOASTS_MAX = 3;

const toasts = new Store(/** @type {Toast[]} */ ([]));
let lastId = 0;
// The next user must not see the last one's messages.
session.subscribe(() => toasts.set([]));

/** @param {number} id */
function dismiss(id) {
  toasts.set(toasts.value.filter((one) => one.id !== id));
}

/**
 * @param {string} text
 * @param {Toast["tone"]} [tone]
 */
export function toast(text, tone = "ok") {
  const id = ++lastId;
  toasts.set([...toasts.value, { id, tone, text }].slice(-TOASTS_MAX));
  if (tone === "ok") setTimeout(() => dismiss(id), SHOWN_MS);
}

/**
 * Shows the warnings of an answer until they are dismissed.
 * @param {string[]} [texts]
 */
export function warn(texts = []) {
  if (texts.length > 0) toast(`Warning: ${texts.join(". Also, ")}.`, "warn");
}
warnings.subscribe(warn);

/**
 * Reports the outcome of a change that needs no dialog.
 * @param {Promise<unknown>} change
 * @param {string} success
 */
export async function report(change, success) {
  try {
    await change;
    toast(success);
  } catch (error) {
    toast(/** @type {Error} */ (error).message, "bad");
  }
  reloadAll();
}

/** @param {{ children?: import("../lib/html.js").View }} props shown below the messages */
export function Toasts({ children }) {
  return html`<div class="toasts" role="status">
    ${useStore(toasts).map(
      ({ id, tone, text }) => html`<div key=${id} class="toast ${tone}">
        <${Icon} name=${tone} />
        <span class="grow">${withCommands(text)}</span>
        <${Button} kind="quiet small" icon="close" label="Dismiss" onClick=${() => dismiss(id)} />
      </div>`,
    )}
    ${children}
  </div>`;
}
