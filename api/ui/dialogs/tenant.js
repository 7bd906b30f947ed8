// The dialog that creates or edits a tenant.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, Checkboxes, NameField, TextField, useForm } from "../components/fields.js";
import { useList } from "../components/pager.js";
import { QuantityField, SIZE_UNITS, quantity, valueOf } from "../components/quantity.js";
import { path, send } from "../lib/api.js";
import { changes, isUnchanged } from "../lib/changes.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";
import { QosFields, qosOf, qosValues } from "./policy-fields.js";

/** @import * as Api from "hedgerow-api" */

const SHARED = {
  warning: "Every shared proxy then exports its disks, and its own proxies export other disks too.",
  label: "Use the shared proxies",
};

/** @param {string[]} names */
function orAny(names) {
  return names.length > 0 ? names : ["any"];
}

/** @param {{ tenant?: Api.Tenant }} props */
export function EditTenant({ tenant }) {
  const before = {
    name: tenant?.name ?? "",
    description: tenant?.description ?? "",
    quota: quantity(tenant?.quota_bytes, SIZE_UNITS),
    quota_counts_snapshots: tenant?.quota_counts_snapshots ?? false,
    proxies: tenant?.proxies ?? [],
    classes: tenant?.classes ?? [],
    ...qosValues(tenant?.qos),
  };
  const form = useForm(before);
  const { values, bind } = form;
  /** @type {Api.Class[]} */
  const classes = useList("/classes").data?.items ?? [];
  /** @type {Api.Proxy[]} */
  const proxies = useList("/proxies").data?.items ?? [];
  /** @type {(values: typeof before) => Api.NewTenant} */
  const body = ({ quota, iops, bandwidth, ...rest }) => ({
    ...rest,
    quota_bytes: valueOf(quota),
    qos: qosOf({ iops, bandwidth }),
    proxies: orAny(rest.proxies),
    classes: orAny(rest.classes),
  });
  const losesProxies = before.proxies.length > 0 && values.proxies.length === 0;
  const save = async () => {
    const change = changes(body(before), body(values));
    if (tenant) await sendIf(seen.tenant(tenant), "PATCH", path`/tenants/${tenant.name}`, change);
    else await send("POST", "/tenants", body(values));
    return `Saved ${values.name}.`;
  };
  return html`<${FormDialog} title=${tenant ? `Edit ${tenant.name}` : "Add a tenant"}
    action=${tenant ? "Save" : "Create tenant"} onSubmit=${save} question=${losesProxies && SHARED}
    disabled=${tenant && isUnchanged(before, values)}>
    ${!tenant && html`<${NameField} maxlength="63" ...${bind("name")} />`}
    <${TextField} label="Description" maxlength="1024" placeholder="Optional"
      ...${bind("description")} />
    <${QuantityField} label="Quota" placeholder="Unlimited" ...${bind("quota")}
      hint="The sizes of its disks together, whatever is written to them, and of its objects." />
    <${Checkbox} label="Count snapshots" ...${bind("quota_counts_snapshots")}
      hint="Each counts with the size that its disk had. One that does not fit is refused." />
    <${QosFields} form=${form} />
    <${Checkboxes} label="Classes" options=${classes.map(({ name }) => name)} ...${bind("classes")}
      hint=${
        values.classes.length > 0
          ? `It may use only these, and gets ${values.classes[0]} if it names none.`
          : "Choose none to let it choose every setting."
      } />
    <${Checkboxes} label="Dedicated proxies" options=${proxies.map(({ name }) => name)}
      hint="These alone export its disks, and no others. Choose none for the shared proxies."
      ...${bind("proxies")} />
  <//>`;
}
