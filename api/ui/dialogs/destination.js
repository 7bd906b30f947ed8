// The dialog that adds or replaces a destination of buckets' events.

import { FormDialog } from "../components/dialog.js";
import { SelectField, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { path } from "../lib/api.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";

/** @import * as Api from "hedgerow-api" */

/** @param {{ destination?: Api.Destination }} props */
export function SetDestination({ destination: old }) {
  const { values, bind } = useForm({
    name: old?.name ?? "",
    url: "",
    token: "",
    authority: "",
    tenant: old?.tenant ?? "",
  });
  /** @type {Api.Tenant[]} */
  const tenants = useList("/tenants").data?.items ?? [];
  const owners = new Set(tenants.map(({ name }) => name));
  if (old?.tenant) owners.add(old.tenant);
  const save = async () => {
    const { name, url, token, authority, tenant } = values;
    /** @type {Api.DestinationSpec} */
    const spec = {
      url: url.trim(),
      token: token.trim() || null,
      ca_pem: authority.trim() || null,
      tenant: tenant || null,
    };
    await sendIf(seen.destination(name, old), "PUT", path`/destinations/${name}`, spec);
    return `Saved ${name}.`;
  };
  return html`<${FormDialog} title=${old ? `Replace ${old.name}` : "Add a destination"}
    action="Save" onSubmit=${save}>
    ${
      old
        ? html`<${Notice} tone="info">
            Enter the URL, token and certificate authority again: an empty field removes its value.
            Waiting events go to the new URL.
          <//>`
        : html`<${TextField} label="Name" required maxlength="63" ...${bind("name")}
            hint="S3 clients name it as arn:aws:sns:::NAME." />`
    }
    <${TextField} label="URL" type="url" required placeholder="https://" ...${bind("url")}
      hint="Each event is posted here. Only its host is shown afterwards." />
    <${TextField} label="Token" type="password" autocomplete="new-password" placeholder="None"
      hint="Sent as a bearer token, or with a space as the whole Authorization header."
      ...${bind("token")} />
    <${TextField} label="Certificate authority" class="document" rows="3" ...${bind("authority")}
      hint="In PEM. Without one, nodes trust their system's authorities." />
    ${
      owners.size > 0 &&
      html`<${SelectField} label="Used by" ...${bind("tenant")}
        options=${[["", "All buckets"], ...[...owners].map((one) => [one, `Tenant ${one}`])]} />`
    }
  <//>`;
}
