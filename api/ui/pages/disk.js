// The page of one disk: its tabs, its overview, and the actions on it.

import { codingFigures } from "../components/coding.js";
import { confirmAction, openDialog } from "../components/dialog.js";
import {
  Badge,
  Button,
  Card,
  Facts,
  Meter,
  Notice,
  Page,
  Stat,
  statusBadge,
} from "../components/layout.js";
import { protectedBadge } from "../components/protected.js";
import { RateCharts, useRates } from "../components/rates.js";
import { savingsFigures } from "../components/savings.js";
import { Empty, Loaded } from "../components/states.js";
import { CloneDisk } from "../dialogs/clone.js";
import { DeleteDisk, EditAccess, EditDisk, RenameDisk, ResizeDisk } from "../dialogs/disk.js";
import { TakeSnapshot } from "../dialogs/snapshot.js";
import { hasCode, path } from "../lib/api.js";
import { bytes, capitalise, count, plural, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import {
  PLACEMENTS,
  RESIDENCE_POLICIES,
  diskStatus,
  erasureSummary,
  isWritable,
  policyName,
  qosSummary,
  serviceFacts,
  sourceFault,
} from "../lib/labels.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { link, route } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";
import { INCOMPLETE, scheduleSummary } from "../lib/snapshots.js";
import { useStore } from "../lib/store.js";
import { DiskBackups } from "./backup-schedules.js";
import { Clones, Parent } from "./disk-clones.js";
import { Connect } from "./disk-connect.js";
import { Copies } from "./disk-copies.js";
import { Paths } from "./disk-paths.js";
import { Exports, Mount } from "./disk-share.js";
import { Snapshots } from "./disk-snapshots.js";
import { Why } from "./disk-why.js";
import { mirrorNotice } from "./mirrors.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const TABS = [
  { id: "", label: "Overview", content: Overview },
  { id: "snapshots", label: "Snapshots", content: Snapshots },
  { id: "clones", label: "Clones", content: Clones },
  { id: "paths", label: "Paths", content: Paths },
];

/** @param {{ item: string }} props */
export function Disk({ item: name }) {
  /** @type {Resource<Api.DiskDetails>} */
  const resource = useResource(path`/disks/${name}`);
  const { section } = useStore(route);
  const parent = { href: link(section), label: capitalise(section) };
  const isGone = hasCode(resource.error, "not_found");
  const hint = [".", ".."].includes(name)
    ? "A browser cannot put this name in a URL. Manage the disk with the CLI."
    : "It may have been deleted.";
  const disk = resource.data;
  if (isGone || !disk) {
    return html`<${Page} title=${name} parent=${parent}>
      <${Card}>
        ${
          isGone
            ? html`<${Empty} icon="disk" title="No such disk">${hint}<//>`
            : html`<${Loaded} resource=${resource} />`
        }
      <//>
    <//>`;
  }
  const isBucket = disk.kind === "bucket";
  const badges = [
    isBucket && html`<${Badge} icon="bucket">Bucket<//>`,
    disk.kind === "share" && html`<${Badge} icon="folder">NFS share<//>`,
    statusBadge(diskStatus(disk)),
    protectedBadge(disk),
    disk.policy.encryption !== "none" && html`<${Badge} icon="key">Encrypted<//>`,
    disk.policy.clustered && html`<${Badge}>${disk.csv ? "Clustered (CSV)" : "Clustered"}<//>`,
    disk.rdm && html`<${Badge}>RDM<//>`,
    disk.read_only && html`<${Badge} icon="lock">Read-only<//>`,
  ];
  // A bucket is deleted on its own page, and a standby with its mirror.
  const isOwn = !isBucket && !disk.mirror?.standby;
  const actions = html`
    <${Button} icon="snapshot" onClick=${() => openDialog(TakeSnapshot, { disk })}>Snapshot<//>
    <${Button} icon="clone" onClick=${() => openDialog(CloneDisk, { disk })}>Clone<//>
    <${Button} icon="edit" onClick=${() => openDialog(EditDisk, { disk })}>Edit<//>
    ${isOwn && html`<${Button} onClick=${() => openDialog(RenameDisk, { disk })}>Rename<//>`}
    ${
      isWritable(disk) &&
      !isBucket &&
      html`<${Button} icon="resize" onClick=${() => openDialog(ResizeDisk, { disk })}>Resize<//>`
    }
    ${
      isOwn &&
      html`<${Button} icon="trash" kind="danger" onClick=${() => openDialog(DeleteDisk, { disk })}>
        Delete
      <//>`
    }
  `;
  return html`<${Page} title=${name} parent=${parent} summary=${disk.description} badges=${badges}
    actions=${may("provision") && actions}>
    <${Loaded} resource=${resource}>${() => html`<${Tabs} disk=${disk} />`}<//>
  <//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
function Tabs({ disk }) {
  const { section, query } = useStore(route);
  const chosen = query.get("tab");
  const tabs = TABS.filter(({ id }) => id !== "paths" || disk.kind === "block");
  const open = tabs.find(({ id }) => id === chosen) ?? tabs[0];
  const tab = (/** @type {typeof open} */ { id, label }) =>
    html`<a href=${link(section, disk.name) + (id && `?tab=${id}`)}
      aria-current=${id === open.id ? "page" : undefined}>
      ${label}
      ${id === "snapshots" && !!disk.snapshots && html`<${Badge}>${count(disk.snapshots)}<//>`}
    </a>`;
  return html`
    ${
      disk.description.startsWith(INCOMPLETE) &&
      html`<${Notice} tone="warn">
        Nothing can use this disk yet. If no import or restore is filling it, delete it and begin
        ${" "}again.
      <//>`
    }
    ${disk.reverting && html`<${Notice} tone="info">No host can connect during the revert.<//>`}
    ${disk.mirror && mirrorNotice(disk.mirror)}
    <nav class="tabs" aria-label="Views of the disk">
      ${disk.kind === "bucket" && html`<a href=${link("buckets", disk.name)}>Objects</a>`}
      ${tabs.map(tab)}
    </nav>
    <${open.content} disk=${disk} />
  `;
}

/** @param {{ disk: Api.DiskDetails }} props */
function Overview({ disk }) {
  const rates = useRates(disk.name);
  /** @type {Resource<Api.Savings>} */
  const savings = useResource(path`/disks/${disk.name}/savings`, SLOW_POLL_MS);
  return html`
    ${problemsOf(disk).map(([tone, text]) => html`<${Notice} tone=${tone}>${sentence(text)}<//>`)}
    ${disk.access_notice && accessNotice(disk, disk.access_notice)}
    ${disk.refused_clients.map((client) => refusedClient(disk, client))}
    ${figures(disk)}
    ${codingFigures(disk.coding)}
    ${disk.parent && html`<${Parent} key=${disk.flattening} disk=${disk} parent=${disk.parent} />`}
    <${RateCharts} rates=${rates} disk=${disk.name} />
    <div class="columns">
      <div class="stack">
        ${disk.kind === "block" && html`<${Connect} disk=${disk} />`}
        ${disk.kind === "share" && html`<${Mount} disk=${disk} /><${Exports} disk=${disk} />`}
        <${Why} disk=${disk} />
      </div>
      <div class="stack">
        <${Copies} disk=${disk} />
        ${settings(disk)}
      </div>
    </div>
    ${savingsFigures(savings.data, disk.policy)}
  `;
}

/**
 * @param {Api.DiskDetails} disk
 * @param {Api.AccessNotice} notice
 */
function accessNotice(disk, { message, command }) {
  const edit = () => openDialog(EditAccess, { disk });
  const label = disk.closed ? "Admit hosts" : "Restrict access";
  const action = may("provision") && html`<${Button} kind="small" onClick=${edit}>${label}<//>`;
  return html`<${Notice} tone=${disk.closed ? "info" : "warn"} action=${action}>
    ${sentence(message)}. On the command line: <code>${command}</code>
  <//>`;
}

/** @param {Api.DiskDetails} disk */
function problemsOf({ replication: copies, faulty_sources: sources, condition, warnings }) {
  const problems = warnings.map((text) => ["warn", text]);
  const tone = condition?.health === "critical" ? "bad" : "warn";
  const blocked = condition ? [[tone, condition.message]] : [];
  if (!copies) return [...blocked, ...problems];
  const missing = copies.under_replicated_bytes - copies.in_flight_bytes;
  const away = copies.unavailable_bytes - copies.corrupt_bytes;
  const stalled = plural(copies.stalled_containers, "slice");
  const found = [
    copies.corrupt_bytes > 0 && ["bad", `${bytes(copies.corrupt_bytes)} is corrupt beyond repair.`],
    away > 0 && ["bad", `${bytes(away)} has no live copy, nor enough fragments.`],
    copies.stalled_containers > 0 && ["bad", `Writes to ${stalled} of the disk wait for nodes.`],
    missing > 0 && ["warn", `${bytes(missing)} of copies are missing or on a node that is down.`],
    !!copies.blocked_reason && ["warn", `The policy cannot be met: ${copies.blocked_reason}`],
    copies.misplaced_bytes > 0 && ["info", `${bytes(copies.misplaced_bytes)} is still to move.`],
  ];
  const faults = found.filter((problem) => problem !== false);
  return [...blocked, ...faults, ...sources.map(sourceFault), ...problems];
}

/**
 * @param {Api.DiskDetails} disk
 * @param {string} client
 */
function refusedClient(disk, client) {
  const { name } = disk;
  const ask = () =>
    confirmAction({
      title: `Admit ${client}?`,
      action: "Admit",
      text: "If it still has the former contents mounted, its cached writes will damage this disk.",
      onSubmit: async () => {
        await sendIf(seen.disk(disk), "POST", path`/disks/${name}/admit`, { clients: [client] });
        return `Admitted ${client}.`;
      },
    });
  const action = may("operate") && html`<${Button} kind="small" onClick=${ask}>Admit<//>`;
  return html`<${Notice} key=${client} tone="warn" action=${action}>
    <code>${client}</code> is refused, because it used a disk of this name that was deleted,
    renamed or reverted.
  <//>`;
}

/**
 * What follows the names of a block disk's holders.
 * @param {Pick<Api.DiskDetails, "kind" | "attachment_mode" | "attachment_wanted">} disk
 */
function modeSuffix({ kind, attachment_mode: mode, attachment_wanted: isWanted }) {
  if (kind !== "block" || !mode) return "";
  if (mode === "shared") return " (shared)";
  return isWanted ? " (exclusive; another node waits for it)" : " (exclusive)";
}

/** @param {Api.DiskDetails} disk */
function figures({ size_bytes: size, used_bytes: mapped, policy, share, ...disk }) {
  const used = share ? share.used_bytes : mapped;
  const copies = policy.replication_factor;
  const proxy = disk.attached_to.join(", ");
  const each = copies > 1 ? `In each of ${copies} copies` : "In one copy";
  const stored = html`<${Stat} label="Stored" value=${bytes(disk.stored_bytes)}
    detail=${disk.coding ? "Without parity or further copies" : each} />`;
  if (disk.kind === "bucket") {
    return html`<div class="columns stats">
      <${Stat} label="Objects" value=${count(disk.bucket?.objects)}
        detail=${proxy ? `Served by ${proxy}` : "Idle"} />
      <${Stat} label="Size" value=${bytes(disk.bucket?.bytes)} detail="Of its objects" />
      <${Stat} label="Used" value=${bytes(used)} detail="Blocks of ${bytes(policy.block_size)}" />
      ${stored}
    </div>`;
  }
  const detail = share
    ? `Files and directories: ${count(share.files)}`
    : `Blocks of ${bytes(policy.block_size)}`;
  const percent = ((used ?? 0) / size) * 100;
  return html`<div class="columns stats">
    <${Stat} label="Size" value=${bytes(size)} detail=${detail} />
    <${Stat} label="Used" value=${bytes(used)}>
      <${Meter} label="Used" tone="accent" percent=${percent} />
    <//>
    ${stored}
    <${Stat} label="Connected hosts" value=${count(disk.clients?.length)}
      detail=${proxy ? `Attached to ${proxy}${modeSuffix(disk)}` : "Not attached"} />
  </div>`;
}

/** @param {NonNullable<Api.DiskDetails["tiers"]>} tiers */
function tierSummary({ moving_to_flash_bytes: up, moving_to_hdd_bytes: down, ...tiers }) {
  const lines = [
    `Flash: ${bytes(tiers.flash_bytes)} · HDD: ${bytes(tiers.hdd_bytes)}`,
    up > 0 && `${bytes(up)} is moving to flash`,
    down > 0 && `${bytes(down)} is moving to HDD`,
  ];
  return lines.map((line) => line && html`<div>${line}</div>`);
}

/** @param {Api.DiskDetails} disk */
function settings({ policy, access, qos, clients, ...disk }) {
  const lines = (/** @type {string[]} */ list) => list.map((line) => html`<div>${line}</div>`);
  const chap = access.mutual_chap_user ? "Mutual" : "One-way";
  const nvme = access.has_nvme_controller_secret ? "Mutual" : "One-way";
  const isMasked = access.ip_ranges.some((range) => range !== "any");
  const unnamed = disk.closed ? "None (closed)" : "Any";
  const ranges = ["Allowed IP ranges", isMasked ? lines(access.ip_ranges) : unnamed];
  const rules = [
    ["Allowed initiators", access.initiators.length > 0 ? lines(access.initiators) : unnamed],
    ranges,
    ["CHAP", access.chap_user ? `${chap}, as ${access.chap_user}` : "Off"],
    ["NVMe authentication", access.has_nvme_secret ? nvme : "Off"],
    ["TLS for NBD", access.require_tls ? "Required" : "Optional"],
    access.hosts.length > 0 && ["Allowed hosts", lines(access.hosts)],
  ];
  return html`<${Card} title="Settings">
    <${Facts} rows=${[
      ["Class of service", policyName({ ...disk, policy })],
      !!disk.tenant && ["Tenant", disk.tenant],
      ["Replication factor", policy.replication_factor],
      ["Replication policy", PLACEMENTS[policy.placement]],
      disk.data_centres.length > 0 && ["Data centres", disk.data_centres.join(", ")],
      ["Residence", RESIDENCE_POLICIES[policy.residence]],
      !!disk.tiers && ["Data is on", tierSummary(disk.tiers)],
      ["Erasure coding", erasureSummary(disk)],
      ...serviceFacts(policy, disk.codec),
      ["Local snapshots", scheduleSummary(disk)],
      may("view") && ["Backups", html`<${DiskBackups} disk=${disk.name} />`],
      ["QoS limits", qosSummary(qos)],
      !!disk.space_threshold_percent && ["Space threshold", `${disk.space_threshold_percent}%`],
      ...(disk.kind === "block" ? rules : [isMasked && ranges]),
      !!clients?.length && ["Connected hosts", lines(clients.map(({ name }) => name))],
    ]} />
  <//>`;
}
