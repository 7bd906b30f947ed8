// The dialog that creates a join token for a new server.

import { FormDialog, openDialog } from "../components/dialog.js";
import { useForm } from "../components/fields.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { send } from "../lib/api.js";
import { absoluteTime } from "../lib/format.js";
import { html } from "../lib/html.js";
import { ShowSecret } from "./secret.js";

/** @import * as Api from "hedgerow-api" */

const DEFAULT_LIFETIME_SECONDS = 3600;

export function AddServer() {
  const { values, bind } = useForm({ lifetime: quantity(DEFAULT_LIFETIME_SECONDS, TIME_UNITS) });
  const create = async () => {
    /** @type {Api.IssuedJoinToken} */
    const created = await send("POST", "/join-tokens", {
      lifetime_seconds: valueOf(values.lifetime),
    });
    openDialog(ShowSecret, {
      title: "Run this on the new server",
      text: `The command works once, until ${absoluteTime(created.expires)}.`,
      label: "the command",
      secret: created.command ?? "",
    });
  };
  return html`<${FormDialog} title="Add a server" action="Create join token" onSubmit=${create}>
    <p>
      A join token lets one server get a certificate and join the cluster with one command. The
      cluster must use TLS.
    </p>
    <${QuantityField} label="Valid for" required hint="At most 7 days." ...${bind("lifetime")} />
  <//>`;
}
