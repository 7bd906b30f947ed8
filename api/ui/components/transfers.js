// Uploads and downloads. They run in the browser, go on from page to page, and end with the tab.

import { token } from "../lib/api.js";
import { bytes } from "../lib/format.js";
import { html } from "../lib/html.js";
import { reloadAll } from "../lib/resource.js";
import { Store, useStore } from "../lib/store.js";
import { Button, Meter } from "./layout.js";
import { toast } from "./toasts.js";

/** @import { Progress } from "../lib/images.js" */
/** @typedef {{ title: string, done: number, total: number, stop: AbortController }} Transfer */

/** Progress is reported for each network packet, and drawn this often. */
const REDRAW_MS = 250;

const transfers = new Store(/** @type {Transfer[]} */ ([]));
// None may go on unseen after signing out, or with the next user's token.
token.subscribe(() => transfers.value.forEach(({ stop }) => stop.abort()));

/** The failure of a transfer of which a part has succeeded. Its message says which. */
export class Incomplete extends Error {}

/**
 * Runs `work`, showing its progress and then its outcome.
 * @param {string} title such as "Import of db"
 * @param {number} total bytes
 * @param {(progress: Progress) => Promise<void>} work
 */
export async function runTransfer(title, total, work) {
  const transfer = { title, done: 0, total, stop: new AbortController() };
  const { signal } = transfer.stop;
  const user = token.value;
  const askBeforeLeaving = (/** @type {Event} */ event) => event.preventDefault();
  const timer = setInterval(() => transfers.set([...transfers.value]), REDRAW_MS);
  addEventListener("beforeunload", askBeforeLeaving);
  transfers.set([...transfers.value, transfer]);
  try {
    await work({ signal, advance: (amount) => void (transfer.done += amount) });
    toast(`${title} is complete.`);
  } catch (error) {
    const reason = error === signal.reason ? "" : /** @type {Error} */ (error).message;
    const failure = error instanceof Incomplete ? "is incomplete" : "failed";
    const outcome = signal.aborted ? "was cancelled" : failure;
    if (token.value === user) toast(`${title} ${outcome}. ${reason}`, "bad");
  }
  clearInterval(timer);
  removeEventListener("beforeunload", askBeforeLeaving);
  transfers.set(transfers.value.filter((other) => other !== transfer));
  reloadAll();
}

export function Transfers() {
  return useStore(transfers).map(
    ({ title, done, total, stop }) => html`<div key=${stop} class="toast" aria-live="off">
      <div class="grow stack tight">
        <strong class="ellipsis">${title}</strong>
        <${Meter} role="progressbar" label=${title} tone="info" percent=${(done / total) * 100} />
        <span class="muted small">${bytes(done)} of ${bytes(total)} · Keep the tab open</span>
      </div>
      <${Button} kind="small" label="Cancel: ${title}" disabled=${stop.signal.aborted}
        onClick=${() => stop.abort()}>Cancel<//>
    </div>`,
  );
}
