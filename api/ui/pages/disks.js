// The lists of disks and of shares, with their filters and their pages.

import { openDialog } from "../components/dialog.js";
import { SearchBox, Select } from "../components/fields.js";
import { Badge, Button, Card, Meter, Page, statusBadge } from "../components/layout.js";
import { useOrder } from "../components/order.js";
import { useList, usePages } from "../components/pager.js";
import { protectedBadge } from "../components/protected.js";
import { useSelection } from "../components/selection.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { ClassifyDisks, DeleteDisks, ProtectDisks, SnapshotDisks } from "../dialogs/bulk.js";
import { CreateDisk } from "../dialogs/disk.js";
import { ImportImage } from "../dialogs/image.js";
import { useFilter } from "../lib/filter.js";
import { UNKNOWN, bytes, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { copiesSummary, diskStatus, policyName } from "../lib/labels.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Pages } from "../components/pager.js" */

/** @param {boolean} [isShare] */
export function addDiskButton(isShare) {
  const open = () => openDialog(CreateDisk, { type: isShare ? "nfs" : "block" });
  return (
    may("provision") &&
    html`<${Button} kind="primary" icon="plus" onClick=${open}>
      ${isShare ? "Add share" : "Add disk"}
    <//>`
  );
}

/** @param {Api.DiskDetails} disk */
function usage({ name, used_bytes: mapped, size_bytes: size, kind, bucket, share }) {
  const used = share ? share.used_bytes : mapped;
  if (kind === "bucket") return twoLines(bytes(used), bucket && plural(bucket.objects, "object"));
  return html`<span class="nowrap">
      ${bytes(used)} <span class="muted">of ${bytes(size)}</span>
    </span>
    <${Meter} label="Use of ${name}" tone="accent" percent=${((used ?? 0) / size) * 100} />`;
}

/** @param {Api.DiskDetails} disk */
function hosts({ clients, attached_to: attached }) {
  if (clients?.length) return html`<${Badge} tone="info">${plural(clients.length, "host")}<//>`;
  return html`<span class="muted">${attached.length > 0 ? "Attached" : "None"}</span>`;
}

/** @param {{ disks: Api.DiskDetails[], noun: string }} selected */
function bulkActions(selected) {
  /** @type {(text: string, dialog: typeof DeleteDisks, kind?: string) => unknown} */
  const button = (text, dialog, kind = "") =>
    html`<${Button} kind="small ${kind}" onClick=${() => openDialog(dialog, selected)}>
      ${text}
    <//>`;
  return [
    button("Snapshot", SnapshotDisks),
    button("Class", ClassifyDisks),
    button("Protection", ProtectDisks),
    button("Delete", DeleteDisks, "danger"),
  ];
}

/** @param {{ disks: Api.DiskDetails[], noun: string, title: string, hasTenants: boolean }} props */
function DiskTable({ disks, noun, title, hasTenants }) {
  const { selected, box, bar } = useSelection(disks);
  const name = (/** @type {Api.DiskDetails} */ disk) =>
    twoLines(
      html`<div class="row">
        <a href=${link(disk.kind === "share" ? "shares" : "disks", disk.name)}>${disk.name}</a>
        ${disk.kind === "bucket" && html`<${Badge} icon="bucket">Bucket<//>`}
        ${disk.kind === "share" && html`<${Badge} icon="folder">NFS<//>`}
        ${disk.read_only && html`<${Badge} icon="lock">Read-only<//>`}
        ${!disk.read_only && disk.parent && html`<${Badge} icon="clone">Clone<//>`}
        ${protectedBadge(disk)}
      </div>`,
      disk.description,
    );
  const selectable = (/** @type {Api.DiskDetails} */ disk) =>
    html`<div class="selectable">${box(disk)}<div class="grow">${name(disk)}</div></div>`;
  const rows = table(title, disks, (disk) => disk.id, [
    { title: "Name", cell: may("provision") ? selectable : name },
    { title: "Health", cell: (disk) => statusBadge(diskStatus(disk)) },
    { title: "Used", kind: "double", cell: usage },
    {
      title: "Policy",
      kind: "minor",
      cell: (disk) => twoLines(policyName(disk), copiesSummary(disk.policy, disk.erasure)),
    },
    { title: "Snapshots", kind: "minor", cell: (disk) => count(disk.snapshots) },
    hasTenants && { title: "Tenant", kind: "minor", cell: (disk) => disk.tenant ?? UNKNOWN },
    { title: "Connected", kind: "minor", cell: hosts },
  ]);
  return html`${may("provision") && bar(bulkActions({ disks: selected, noun }))}${rows}`;
}

const DISKS = {
  noun: "disk",
  title: "Disks",
  icon: "disk",
  summary: "Thin, replicated devices for iSCSI, NVMe and NBD. Shares and buckets are disks too.",
  hint: "A virtual disk is ready at once, and takes space only where it is written.",
};
const SHARES = {
  noun: "share",
  title: "Shares",
  icon: "folder",
  summary: "File systems, served over NFS.",
  hint: "Any number of hosts can mount a share at once, through any node.",
};

/** @param {typeof DISKS} words */
function useListPage({ noun, title, icon, summary, hint }) {
  const isShare = noun === "share";
  const [search, tenant, order] = [useFilter("search"), useFilter("tenant"), useOrder()];
  const filter = { search: search.applied, tenant: tenant.applied, ...order.query };
  /** @type {Pages<Api.DiskDetails>} */
  const disks = usePages("/disks", { ...filter, kind: isShare ? "share" : null });
  /** @type {Api.Tenant[]} */
  const tenants = useList(may("view") && "/tenants").data?.items ?? [];
  const add = addDiskButton(isShare);
  const empty =
    filter.search || filter.tenant || filter.health
      ? html`<${Empty} icon="search" title="No ${noun} matches"
          action=${html`<a class="button" href=${link(`${noun}s`)}>Show all ${noun}s</a>`} />`
      : html`<${Empty} icon=${icon} title="No ${noun}s yet" action=${add}>${hint}<//>`;
  const { items = [], total } = disks.data ?? {};
  const list = html`<${DiskTable} disks=${items} noun=${noun} title=${title}
    hasTenants=${tenants.length > 0} />`;
  const importButton =
    may("provision") &&
    !isShare &&
    html`<${Button} icon="upload" onClick=${() => openDialog(ImportImage, {})}>Import<//>`;
  return html`<${Page} title=${title} actions=${[importButton, add]} summary=${summary}>
    <${Card}>
      <div class="toolbar">
        <${SearchBox} label="Search by name" ...${search.field} />
        ${
          tenants.length > 0 &&
          html`<${Select} aria-label="Tenant" ...${tenant.field}
          options=${[["", "All tenants"], ...tenants.map(({ name }) => [name, name])]} />`
        }
        ${order.controls}
        <span class="muted small total" role="status">${total != null && plural(total, noun)}</span>
      </div>
      <${Loaded} resource=${disks}>
        ${() => (items.length > 0 ? list : empty)}
      <//>
      ${disks.pager}
    <//>
  <//>`;
}

export const Disks = () => useListPage(DISKS);
export const Shares = () => useListPage(SHARES);
