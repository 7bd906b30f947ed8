// What a recovery has suspended: its badge in a list, and the button that confirms it.

import { send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { session } from "../lib/session.js";
import { confirmAction } from "./dialog.js";
import { Badge, Button } from "./layout.js";

/** @import * as Api from "hedgerow-api" */

/**
 * Only an admin gets the button.
 * @param {Api.SuspendedKind} kind
 * @param {string} name
 * @param {string} id a token's name, a key's id, or a certificate's serial number
 */
export function suspendedState(kind, name, id) {
  const onSubmit = async () => {
    await send("POST", "/suspended/confirm", { kind, name: id });
    return `Confirmed ${name}.`;
  };
  const text =
    "The recovery may have undone its revocation. Whoever has it gets access again, so check " +
    "that it was not revoked.";
  const ask = () => confirmAction({ title: `Confirm ${name}?`, action: "Confirm", text, onSubmit });
  return html`<${Badge} tone="warn">Suspended<//> ${
    session.value.identity?.role === "admin" &&
    html`<${Button} kind="small" label="Confirm ${name}" onClick=${ask}>Confirm<//>`
  }`;
}
