// Data without a copy that can be read: where it is, and the decision to give it up.

import { Dialog, FormDialog, closeDialog, openDialog } from "../components/dialog.js";
import { Checkboxes, TextField, useForm } from "../components/fields.js";
import { Button, Card, Notice, Page, Stat } from "../components/layout.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { report } from "../components/toasts.js";
import { path, send } from "../lib/api.js";
import { bytes, count, printable, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SPACE_POLL_MS, useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const CONFIRMATION = "accept";

/** @param {Api.DamagedRange} range */
function rangeText({ offset, length, is_lost: isLost, is_corrupt: isCorrupt }) {
  const cause = isCorrupt ? "corrupt" : "unavailable";
  return `${bytes(length)} from byte ${count(offset)}: ${isLost ? "lost" : cause}`;
}

/** @param {Api.Damage} damage */
function damageList({ ranges, names, snapshots, truncated, error }) {
  const lines = names?.length ? names.map(printable) : ranges.map(rangeText);
  return html`
    ${error && html`<${Notice} tone="warn">Its names are unknown: ${withCommands(error)}<//>`}
    ${lines.length === 0 && html`<p>The disk itself is whole.</p>`}
    ${snapshots.length > 0 && html`<p>Damaged snapshots: ${snapshots.join(", ")}</p>`}
    <ul class="list">${lines.map((line) => html`<li class="user-text">${line}</li>`)}</ul>
    ${truncated && html`<p class="muted"><code>hedgerow disk damage</code> lists the rest.</p>`}
  `;
}

/** @param {{ name: string }} props */
function Details({ name }) {
  const damage = useResource(path`/disks/${name}/damage`, SPACE_POLL_MS);
  return html`<${Dialog} title="Damage of ${name}" wide>
    <div class="dialog-body"><${Loaded} resource=${damage}>${damageList}<//></div>
    <footer><${Button} onClick=${closeDialog}>Close<//></footer>
  <//>`;
}

/** @param {Api.Acceptance | null} accepted null if nothing was marked */
function acceptedText(accepted) {
  if (accepted?.given_up === null) return "Accepted the loss. This page shows what was marked.";
  const marked = accepted?.given_up?.map((disk) => `${bytes(disk.lost_bytes)} of ${disk.name}`);
  const logs = accepted?.logs.map((name) => `the corrupt log records of ${name}`);
  const all = [...(marked ?? []), ...(logs ?? [])];
  if (all.length > 0) return `Marked as lost: ${all.join(", ")}.`;
  return "Nothing was marked as lost. Data stays while a node that was not chosen may have it.";
}

/** @param {{ down: string[] }} props the nodes that are down */
function AcceptLoss({ down }) {
  const { values, bind } = useForm({ nodes: /** @type {string[]} */ ([]), typed: "" });
  const accept = async () => {
    const loss = { nodes: values.nodes, corrupt: true, force: true };
    return acceptedText(await send("POST", "/damage/accept", loss));
  };
  return html`<${FormDialog} title="Accept the loss?" action="Accept the loss" danger
    disabled=${values.typed !== CONFIRMATION} onSubmit=${accept}>
    <p>
      This gives up all data whose only copies are on failed pools or on the nodes chosen here, also
      ${" "}in snapshots and clones. That data can then be overwritten, and does not come back with
      ${" "}its node or its drive.
    </p>
    <p>It also gives up corrupt data, unless a node that is down may have it intact.</p>
    ${
      down.length > 0 &&
      html`<${Checkboxes} label="Lost nodes" options=${down} ...${bind("nodes")} />`
    }
    <${TextField} label="Type ${CONFIRMATION} to confirm" ...${bind("typed")} />
  <//>`;
}

/** @param {Api.NamedDiskHealth} disk */
function awayBytes(disk) {
  return disk.unavailable_bytes - disk.corrupt_bytes;
}

/** @param {Api.NamedDiskHealth[]} disks */
function diskTable(disks) {
  // A disk that is kept only for its clones has no page, and a remark after its name.
  const exists = (/** @type {string} */ name) => !name.includes(" ");
  const open = (/** @type {Api.NamedDiskHealth} */ { name }) =>
    exists(name) &&
    html`<${Button} kind="small" label="Damage of ${name}"
      onClick=${() => openDialog(Details, { name })}>Details<//>`;
  return table("Damaged disks", disks, ({ id }) => id, [
    {
      title: "Disk",
      cell: ({ name }) => (exists(name) ? html`<a href=${link("disks", name)}>${name}</a>` : name),
    },
    { title: "Corrupt", cell: (disk) => bytes(disk.corrupt_bytes) },
    { title: "Unavailable", cell: (disk) => bytes(awayBytes(disk)) },
    { title: "Lost", cell: (disk) => bytes(disk.lost_bytes) },
    { title: "Actions", kind: "actions", cell: open },
  ]);
}

/** @param {Api.ClusterStatus} status */
function overview(status) {
  const { disk_health: all, damaged, under_replicated_bytes: missing, nodes, alerts } = status;
  const disks = all?.filter((disk) => disk.unavailable_bytes + disk.lost_bytes > 0);
  // A write log that cannot be replayed blocks its disk, although all stored data can be read.
  const blocked = alerts.filter(({ kind }) => kind === "io_blocked");
  const down = nodes.filter((node) => node.state === "down").map(({ name }) => name);
  const accept =
    may("administer") &&
    (blocked.length > 0 || disks?.some((disk) => disk.unavailable_bytes > 0)) &&
    html`<${Button} kind="danger" onClick=${() => openDialog(AcceptLoss, { down })}>
      Accept the loss
    <//>`;
  const notice = (/** @type {Api.Alert} */ { message }) =>
    html`<${Notice} tone="warn">${sentence(message)}<//>`;
  // A node that is silent or starting has not said what it knows, and a repair may yet fail.
  const whole =
    status.health === "ok"
      ? html`<${Empty} icon="ok" tone="ok" title="All data can be read" />`
      : html`<${Empty} icon="search" title="No data is known to be unreadable" />`;
  const away = disks?.some((disk) => awayBytes(disk) > 0);
  const returns = away ? "Unavailable data returns with its node. " : "";
  const none = disks
    ? blocked.length === 0 && whole
    : html`<${Notice} tone="warn">This is not known while a metadata shard does not answer.<//>`;
  return html`
    <div class="columns stats">
      <${Stat} label="Damaged copies" value=${count(damaged)} detail="Waiting for repair" />
      <${Stat} label="Missing copies" value=${bytes(missing)} detail="Waiting for a rebuild" />
    </div>
    <${Card} title="Data without a copy" actions=${accept}
      summary="${returns}Corrupt and lost data need a backup.">
      ${[...blocked, ...alerts.filter(({ kind }) => kind === "writes_missing")].map(notice)}
      ${disks?.length ? diskTable(disks) : none}
    <//>
  `;
}

export function Damage() {
  /** @type {Resource<Api.ClusterStatus>} */
  const status = useResource("/status");
  const scrub = () => report(send("POST", "/scrub", {}), "Started a scrub. Tasks shows it.");
  return html`<${Page} title="Damage" summary="What cannot be read, and what is being repaired."
    actions=${may("operate") && html`<${Button} icon="search" onClick=${scrub}>Scrub now<//>`}>
    <${Loaded} resource=${status}>${overview}<//>
  <//>`;
}
