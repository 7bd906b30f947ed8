// A block of text, such as a command or a secret, with a button that copies it.

import { useRef, useState } from "../vendor/preact-hooks.js";
import { html } from "../lib/html.js";
import { Button } from "./layout.js";

const CONFIRMATION_MS = 2000;

/** @param {HTMLElement} element */
async function copy(element) {
  try {
    await navigator.clipboard.writeText(element.textContent ?? "");
    return true;
  } catch {
    // Over plain HTTP there is no clipboard API. If this fails too, the text is left selected.
    getSelection()?.selectAllChildren(element);
    return document.execCommand("copy");
  }
}

/** @param {{ text: string, label: string }} props `label` completes "Copy …" */
export function Copyable({ text, label }) {
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  const [copied, setCopied] = useState(false);
  const onClick = async () => {
    setCopied(code.current !== null && (await copy(code.current)));
    setTimeout(() => setCopied(false), CONFIRMATION_MS);
  };
  return html`<div class="copyable">
    <pre><code ref=${code}>${text}</code></pre>
    <${Button} kind="small" icon=${copied ? "check" : "copy"} label="Copy ${label}"
      onClick=${onClick} />
    <span class="visually-hidden" role="status">${copied ? "Copied" : ""}</span>
  </div>`;
}
