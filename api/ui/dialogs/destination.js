// The dialog that adds or replaces a destination of buckets' events.

import { FormDialog } from "../components/dialog.js";
import { SelectField, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { get, path, send, withQuery } from "../lib/api.js";
import { html } from "../lib/html.js";

/** @import * as Api from "hedgerow-api" */

/** @param {string} name */
async function exists(name) {
  let cursor = "";
  do {
    /** @type {import("../components/pager.js").List<Api.Destination>} */
    const page = await get(withQuery("/destinations", { cursor }));
    if (page.items.some((one) => one.name === name)) return true;
    cursor = page.next_cursor ?? "";
  } while (cursor);
  return false;
}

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
    // The API would replace it, and redirect its events.
    if (!old && (await exists(name))) throw new Error(`A destination called ${name} exists.`);
    /** @type {Api.DestinationSpec} */
    const spec = {
      url: url.trim(),
      token: token.trim() || null,
      ca_pem: authority.trim() || null,
      tenant: tenant || null,
    };
    await send("PUT", path`/destinations/${name}`, spec);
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
