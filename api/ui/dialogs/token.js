// The dialog that creates an access token.

import { FormDialog, openDialog } from "../components/dialog.js";
import { Segments, SelectField, TextField, useForm } from "../components/fields.js";
import { useList } from "../components/pager.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { send } from "../lib/api.js";
import { capitalise } from "../lib/format.js";
import { html } from "../lib/html.js";
import { ShowSecret } from "./secret.js";

/** @import * as Api from "hedgerow-api" */

const DEFAULT_LIFETIME_SECONDS = 90 * 86_400;

/** @type {Record<Api.RoleName, string>} */
const ROLES = {
  viewer: "Reads, and changes nothing.",
  operator: "Manages disks and runs nodes, but not tokens, tenants or settings.",
  admin: "May do everything.",
  tenant: "Manages the disks of one tenant, and sees nothing else.",
};

export function CreateToken() {
  const { values, bind } = useForm({
    name: "",
    role: /** @type {Api.RoleName} */ ("viewer"),
    tenant: "",
    lifetime: quantity(DEFAULT_LIFETIME_SECONDS, TIME_UNITS),
  });
  /** @type {Api.Tenant[]} */
  const tenants = useList("/tenants").data?.items ?? [];
  const { name, role, tenant, lifetime } = values;
  const create = async () => {
    /** @type {Api.NewToken} */
    const token = {
      name,
      role,
      expires_in_seconds: valueOf(lifetime),
      ...(role === "tenant" && { tenant }),
    };
    const { secret } = await send("POST", "/tokens", token);
    const text = "Sign in with it here, or send it to the API as a bearer token.";
    openDialog(ShowSecret, { title: `Token ${name}`, text, label: "the token", secret });
  };
  const choices = [["", tenants.length > 0 ? "Choose…" : "There are no tenants yet"]];
  return html`<${FormDialog} title="Create a token" action="Create token" onSubmit=${create}>
    <${TextField} label="Name" required maxlength="63" ...${bind("name")}
      hint="The person or program that will use it. The audit log shows this." />
    <${Segments} label="Role" hint=${ROLES[role]} ...${bind("role")}
      options=${Object.keys(ROLES).map((id) => [id, capitalise(id)])} />
    ${
      role === "tenant" &&
      html`<${SelectField} label="Tenant" required ...${bind("tenant")}
      options=${[...choices, ...tenants.map((one) => [one.name, one.name])]} />`
    }
    <${QuantityField} label="Expires after" placeholder="Never" ...${bind("lifetime")} />
  <//>`;
}
