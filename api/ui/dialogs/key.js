// The dialog that creates an access key.

import { FormDialog, openDialog } from "../components/dialog.js";
import { Checkbox, SelectField, TextField, useForm } from "../components/fields.js";
import { useList } from "../components/pager.js";
import { send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { may } from "../lib/session.js";
import { ShowSecret } from "./secret.js";

/** @import * as Api from "hedgerow-api" */

/**
 * @param {string} none
 * @param {{ name: string }[]} items
 */
function choices(none, items) {
  return [["", none], ...items.map(({ name }) => [name, name])];
}

export function CreateKey() {
  const { values, bind } = useForm({ name: "", tenant: "", className: "", readOnly: false });
  const tenants = useList(may("operate") && "/tenants").data?.items ?? [];
  const classes = useList("/classes").data?.items ?? [];
  const create = async () => {
    /** @type {Api.NewAccessKey} */
    const key = {
      name: values.name,
      tenant: values.tenant || null,
      class: values.className || null,
      read_only: values.readOnly,
    };
    const { id, secret } = await send("POST", "/keys", key);
    openDialog(ShowSecret, {
      title: `Access key ${key.name}`,
      text: "Give these to an S3 client. A Swift client takes them as its user and its key.",
      label: "the access key",
      secret: `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${secret}`,
    });
  };
  return html`<${FormDialog} title="Create an access key" action="Create key" onSubmit=${create}>
    <${TextField} label="Name" required maxlength="63" ...${bind("name")}
      hint="The person or program that will use it." />
    ${
      tenants.length > 0 &&
      html`<${SelectField} label="Tenant" options=${choices("None", tenants)} ...${bind("tenant")}
      hint="It opens this tenant's buckets, or with none those that have no tenant." />`
    }
    <${SelectField} label="Class of service" options=${choices("The default policy", classes)}
      hint="For the buckets that it creates." ...${bind("className")} />
    <${Checkbox} label="Allow only reads and listings" ...${bind("readOnly")} />
  <//>`;
}
