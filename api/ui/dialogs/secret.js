// The dialog that shows a new secret, once.

import { Copyable } from "../components/copy.js";
import { Dialog, closeDialog } from "../components/dialog.js";
import { Button, Notice } from "../components/layout.js";
import { html } from "../lib/html.js";

/** @import { View } from "../lib/html.js" */

/** @param {{ title: string, text: string, label: string, secret: string, notices?: View }} props */
export function ShowSecret({ title, text, label, secret, notices }) {
  return html`<${Dialog} title=${title}>
    <div class="dialog-body">
      ${notices}
      <p>${text}</p>
      <${Copyable} label=${label} text=${secret} />
      <${Notice} tone="warn">Copy it now. It is not shown again.<//>
    </div>
    <footer><${Button} kind="primary" onClick=${closeDialog}>Done<//></footer>
  <//>`;
}
