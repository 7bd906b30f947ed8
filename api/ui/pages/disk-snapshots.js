// The tab with a disk's snapshots, and the space that they hold.

import { openDialog } from "../components/dialog.js";
import { SearchBox } from "../components/fields.js";
import { Ago, Badge, Button, Card, Notice, Stat } from "../components/layout.js";
import { Menu } from "../components/menu.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { BackUp } from "../dialogs/backup.js";
import { ChangedBlocks } from "../dialogs/changes.js";
import { CloneDisk, ExportSnapshot } from "../dialogs/clone.js";
import { DownloadImage } from "../dialogs/image.js";
import { DeleteSnapshot, EditHolds, RevertDisk, TakeSnapshot } from "../dialogs/snapshot.js";
import { hasCode, path } from "../lib/api.js";
import { useFilter } from "../lib/filter.js";
import { bytes, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isWritable } from "../lib/labels.js";
import { SPACE_POLL_MS, useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";
import { scheduleSummary } from "../lib/snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Pages } from "../components/pager.js" */
/** @import { View } from "../lib/html.js" */
/** @import { Resource } from "../lib/resource.js" */

/**
 * @param {Api.DiskDetails} disk
 * @param {Api.Snapshot} snapshot
 * @param {Api.Snapshot} [previous]
 */
function actions(disk, snapshot, previous) {
  /** @type {(icon: string, label: string, dialog: (props: any) => View, kind?: string) => View} */
  const entry = (icon, label, dialog, kind) => html`<${Button} icon=${icon} kind=${kind}
    onClick=${() => openDialog(dialog, { disk, snapshot, previous })}>${label}<//>`;
  const isImage = disk.kind === "block";
  const changes = isImage && entry("compare", "Changed blocks", ChangedBlocks);
  const label = `Actions on ${snapshot.name}`;
  if (!may("provision")) return changes && html`<${Menu} label=${label}>${changes}<//>`;
  const backUp = () => openDialog(BackUp, { disk: disk.name, snapshot: snapshot.name });
  return html`
    <${Button} kind="small" label="Clone ${snapshot.name}"
      onClick=${() => openDialog(CloneDisk, { disk, snapshot })}>Clone<//>
    <${Menu} label=${label}>
      ${entry("proxy", "Export read-only", ExportSnapshot)}
      ${isImage && entry("drain", "Download image", DownloadImage)}
      ${
        isImage && may("operate") && html`<${Button} icon="backup" onClick=${backUp}>Back up<//>`
      }
      ${changes}
      ${entry("lock", "Holds", EditHolds)}
      ${isWritable(disk) && entry("undo", "Revert to this", RevertDisk, "danger")}
      ${entry("trash", "Delete", DeleteSnapshot, "danger")}
    <//>
  `;
}

/** @param {Api.Snapshot} snapshot */
function title({ disk, name, description, scheduled, clones }) {
  const count = html`<a class="small nowrap" href="${link("disks", disk)}?tab=clones">
    ${plural(clones, "clone")}
  </a>`;
  const marks = [scheduled && html`<${Badge} icon="clock">Scheduled<//>`, clones > 0 && count];
  return twoLines(html`<div class="row"><span>${name}</span>${marks}</div>`, description);
}

/** @param {Api.Snapshot} snapshot */
function expiry({ holds, expires_at: time, kept_by: tiers }) {
  if (holds.length > 0) return twoLines(html`<${Badge} icon="lock">Held<//>`, holds.join(", "));
  if (tiers.length > 0) return twoLines("Kept", tiers.join(", "));
  return time ? html`<${Ago} time=${time} />` : html`<span class="muted">Never</span>`;
}

/**
 * @param {Api.DiskDetails} disk
 * @param {Api.Snapshot[]} snapshots
 */
function snapshotTable(disk, snapshots) {
  return table("Snapshots", snapshots, ({ id }) => id, [
    { title: "Name", cell: title },
    { title: "Taken", cell: (one) => html`<${Ago} time=${one.created_at} />` },
    { title: "Exclusive", cell: (one) => bytes(one.exclusive_bytes) },
    { title: "Expires", cell: expiry },
    {
      title: "Actions",
      kind: "actions",
      cell: (one) => actions(disk, one, snapshots[snapshots.indexOf(one) - 1]),
    },
  ]);
}

/** @param {{ disk: Api.DiskDetails }} props */
function Space({ disk }) {
  /** @type {Resource<Api.DiskSpace>} */
  const { data, error } = useResource(path`/disks/${disk.name}/space`, SPACE_POLL_MS);
  return html`
    ${error && html`<${Notice} tone="warn">The space could not be measured. ${error.message}<//>`}
    <div class="columns stats">
      <${Stat} label="Data" value=${bytes(data?.mapped_bytes)} detail="On the disk now" />
      <${Stat} label="The disk alone" value=${bytes(data?.exclusive_bytes)}
        detail="Not shared" />
      <${Stat} label="Snapshots alone" value=${bytes(data?.snapshot_bytes)}
        detail="Not on the disk" />
      <${Stat} label="Inherited" value=${bytes(data?.inherited_bytes)}
        detail=${disk.parent ? "From its parent" : "It has no parent"} />
    </div>
  `;
}

/** @param {{ disk: Api.DiskDetails, name: string }} props */
function Found({ disk, name }) {
  const found = useResource(path`/disks/${disk.name}/snapshots/${name}`, SPACE_POLL_MS);
  if (hasCode(found.error, "not_found") || hasCode(found.error, "invalid")) {
    return html`<${Empty} icon="search" title="No such snapshot">The name must match in full.<//>`;
  }
  return html`<${Loaded} resource=${found}>${() => snapshotTable(disk, [found.data])}<//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Snapshots({ disk }) {
  const search = useFilter("snapshot");
  /** @type {Pages<Api.Snapshot> & { path?: string }} */
  const pages = usePages(path`/disks/${disk.name}/snapshots`, { space: "false" });
  const { items = [] } = pages.data ?? {};
  // The same page with its space, which is too costly to measure at each poll.
  const measure = items.length > 0 && pages.path?.replace("?space=false", "?space=true");
  /** @type {Api.Snapshot[]} */
  const measured = useResource(measure || null, SPACE_POLL_MS).data?.items ?? [];
  const space = new Map(measured.map((one) => [one.id, one.exclusive_bytes]));
  const rows = items.map((one) => ({ ...one, exclusive_bytes: space.get(one.id) }));
  const take =
    may("provision") &&
    html`<${Button} kind="primary" icon="snapshot"
      onClick=${() => openDialog(TakeSnapshot, { disk })}>Take a snapshot<//>`;
  const none = pages.pager ? "No more snapshots" : "No snapshots";
  const empty = html`<${Empty} icon="snapshot" title=${none} action=${take}>
    A snapshot keeps the disk as it is at one instant, and takes space only as the disk changes.
  <//>`;
  const list = html`
    <${Loaded} resource=${pages}>${() => (rows.length > 0 ? snapshotTable(disk, rows) : empty)}<//>
    ${pages.pager}
  `;
  const name = /^[a-z0-9]/i.test(search.applied) && search.applied;
  const find = (pages.pager || name) && html`<${SearchBox} label="Full name" ...${search.field} />`;
  const schedule = scheduleSummary(disk);
  const legend = rows.length > 0 ? " Exclusive space is what deleting one frees." : "";
  return html`
    <${Space} disk=${disk} />
    <${Card} title="Snapshots" summary="${schedule}.${legend}" actions=${find}>
      ${name ? html`<${Found} disk=${disk} name=${name} />` : list}
    <//>
  `;
}
