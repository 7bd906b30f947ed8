// A button that opens a short list of actions. The browser's popover closes it on Escape.

import { useId } from "../vendor/preact-hooks.js";
import { html } from "../lib/html.js";
import { Button } from "./layout.js";

/** @param {{ label: string, children: import("../lib/html.js").View }} props */
export function Menu({ label, children }) {
  const id = useId();
  // Closing first returns the focus to the button, where a dialog will put it back afterwards.
  const close = (/** @type {{ currentTarget: HTMLElement }} */ event) =>
    event.currentTarget.hidePopover();
  return html`
    <${Button} kind="quiet small" icon="more" label=${label} popovertarget=${id} />
    <div id=${id} class="menu" popover="auto" onClickCapture=${close}>${children}</div>
  `;
}
