// The tenants, with their quotas, limits, load and proxies.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Badge, Button, Card, Meter, Page } from "../components/layout.js";
import { useList, usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { PurgingDialog } from "../components/trash.js";
import { EditTenant } from "../dialogs/tenant.js";
import { path } from "../lib/api.js";
import { UNKNOWN, bytes, plural, rate, throughput } from "../lib/format.js";
import { html } from "../lib/html.js";
import { qosSummary } from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** The most that the API gives. */
const BUSIEST_TENANTS = 100;

/** @param {Api.Tenant} tenant */
function quota({ name, provisioned_bytes: used, quota_bytes: limit }) {
  if (limit == null) return html`${bytes(used)} <span class="muted">(no quota)</span>`;
  return html`${bytes(used)} <span class="muted">of ${bytes(limit)}</span>
    <${Meter} label="Quota of ${name}" percent=${(used / limit) * 100} />`;
}

/** @param {Api.Tenant} tenant */
function snapshots({ snapshot_bytes: counted, refused_schedules: refused }) {
  const problem = refused.length > 0 ? `. No room for the schedule of ${refused.join(", ")}` : "";
  return counted != null && `${bytes(counted)} for snapshots${problem}`;
}

/** @param {{ tenant: Api.Tenant }} props */
function DeleteTenant({ tenant }) {
  const { name } = tenant;
  const remove = async (/** @type {(target: string) => string} */ withPurge) => {
    await sendIf(seen.tenant(tenant), "DELETE", withPurge(path`/tenants/${name}`));
    return `Deleted ${name}.`;
  };
  return html`<${PurgingDialog} title="Delete ${name}?" action="Delete tenant" danger
    onSubmit=${remove}>
    <p>Its tokens stop working. A tenant that owns disks cannot be deleted.</p>
  <//>`;
}

/** @param {Api.Tenant} tenant */
function suspendButton(tenant) {
  const { name, suspended } = tenant;
  const verb = suspended ? "Resume" : "Suspend";
  const onSubmit = async () => {
    await sendIf(seen.tenant(tenant), "PATCH", path`/tenants/${name}`, { suspended: !suspended });
    return `${suspended ? "Resumed" : "Suspended"} ${name}.`;
  };
  const text = suspended
    ? "Its hosts, keys, tokens and public grants reach its data again."
    : "No client reaches its data, and its hosts get errors. Backups and mirrors go on.";
  const ask = () => confirmAction({ title: `${verb} ${name}?`, action: verb, text, onSubmit });
  return html`<${Button} kind="small" label="${verb} ${name}" onClick=${ask}>${verb}<//>`;
}

/** @param {Api.Tenant} tenant */
function nameCell({ name, description, suspended, classes }) {
  return twoLines(
    html`<a href=${link("usage") + path`?tenant=${name}`}>${name}</a>
      ${suspended && html` <${Badge} tone="warn">Suspended<//>`}`,
    [description, classes.length > 0 && `Only ${classes.join(", ")}`].filter(Boolean).join(" · "),
  );
}

/** @param {Api.Tenant} tenant */
function actions(tenant) {
  const { name } = tenant;
  const remove = () => openDialog(DeleteTenant, { tenant });
  return html`
    <${Button} kind="small" label="Edit ${name}"
      onClick=${() => openDialog(EditTenant, { tenant })}>
      Edit
    <//>
    ${suspendButton(tenant)}
    <${Button} kind="small danger" label="Delete ${name}" onClick=${remove}>Delete<//>
  `;
}

export function Tenants() {
  const tenants = usePages("/tenants");
  const add =
    may("administer") &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(EditTenant, {})}>
      Add tenant
    <//>`;
  /** @type {List<Api.TrashedDisk> | undefined} */
  const trash = useList("/trash").data;
  const disks = (/** @type {Api.Tenant} */ tenant) => {
    const trashed = trash?.items.filter((entry) => entry.tenant === tenant.name).length;
    return twoLines(
      html`<a class="nowrap" href=${link("disks") + path`?tenant=${tenant.name}`}>
        ${plural(tenant.disks, "disk")}
      </a>`,
      trashed ? `${trashed}${trash?.next_cursor ? " or more" : ""} in the trash` : "",
    );
  };
  /** @type {Api.Rates | undefined} */
  const rates = useResource(`/rates?limit=${BUSIEST_TENANTS}`).data;
  const load = (/** @type {Api.Tenant} */ { name, qos }) => {
    const all = rates?.tenants.find((busy) => busy.name === name)?.rates.all;
    const quiet = rates && rates.tenants.length < BUSIEST_TENANTS ? "Idle" : UNKNOWN;
    const now = all ? `${rate(all.iops)} IOPS · ${throughput(all.bytes_per_second)}` : quiet;
    const isLimited = Boolean(qos.max_iops ?? qos.max_bytes_per_second);
    return twoLines(
      html`<span class="nowrap">${now}</span>`,
      isLimited ? `Limit: ${qosSummary(qos)}` : "No limit",
    );
  };
  const list = (/** @type {List<Api.Tenant>} */ { items }) =>
    items.length === 0
      ? html`<${Empty} icon="tenant" title="No tenants yet" action=${add}>
          Give a team or a customer its own disks, quota and tokens.
        <//>`
      : table("Tenants", items, ({ id }) => id, [
          { title: "Name", cell: nameCell },
          { title: "Disks", cell: disks },
          {
            title: "Proxies",
            kind: "double",
            cell: ({ proxies }) => proxies.join(", ") || "Shared",
          },
          { title: "Provisioned", kind: "wide", cell: (it) => twoLines(quota(it), snapshots(it)) },
          { title: "Load", kind: "wide", cell: load },
          may("administer") && { title: "Actions", kind: "actions", cell: actions },
        ]);
  return html`<${Page} title="Tenants" summary="A tenant owns disks, and sees only its own."
    actions=${html`<a class="button" href=${link("usage")}>Usage</a>${add}`}>
    <${Card}><${Loaded} resource=${tenants}>${list}<//>${tenants.pager}<//>
  <//>`;
}
