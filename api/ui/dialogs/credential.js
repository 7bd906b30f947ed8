// The dialog that issues a credential for the command line, and saves it as a file.

import { FormDialog } from "../components/dialog.js";
import { Segments, TextField, useForm } from "../components/fields.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { saveFile } from "../lib/save.js";
import { newSigningRequest } from "../lib/signing-request.js";

/** @import * as Api from "hedgerow-api" */

const DEFAULT_LIFETIME_SECONDS = 365 * 86_400;
const ROLES = Object.entries({ viewer: "Viewer", operator: "Operator", admin: "Admin" });

export function CreateCredential() {
  const lifetime = quantity(DEFAULT_LIFETIME_SECONDS, TIME_UNITS);
  const { values, bind } = useForm({ name: "", role: "viewer", lifetime });
  const create = async () => {
    const { key, request } = await newSigningRequest();
    const { name, role } = values;
    /** @type {Api.CreatedCredential} */
    const { certificate, authority } = await send("POST", "/credentials", {
      name,
      role,
      lifetime_seconds: valueOf(values.lifetime),
      signing_request: request,
    });
    const file = new Blob([key, certificate, authority], { type: "application/x-pem-file" });
    saveFile(`${name}.pem`, file);
    return `Saved ${name}.pem. It is not offered again.`;
  };
  return html`<${FormDialog} title="Create a credential" action="Create and save"
    onSubmit=${create}>
    <${TextField} label="Name" required maxlength="64" ...${bind("name")}
      hint="The person or program that will use it. The audit log shows this." />
    <${Segments} label="Role" options=${ROLES} ...${bind("role")} />
    <${QuantityField} label="Expires after" required ...${bind("lifetime")} />
    <p class="muted small">
      Its key is made in this browser. Put the file at
      ${" "}<code>~/.config/hedgerow/credential.pem</code>, with mode 0600.
    </p>
  <//>`;
}
