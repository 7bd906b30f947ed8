// The mirrors: their list, the page of one, and the notice on the page of a mirrored disk.

import { openDialog } from "../components/dialog.js";
import { Ago, Badge, Button, Card, Facts, Notice, Page } from "../components/layout.js";
import { useList, usePages } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { report } from "../components/toasts.js";
import * as dialogs from "../dialogs/mirror.js";
import { PairFirst } from "../dialogs/peer.js";
import { path, send } from "../lib/api.js";
import { atMost, bytes, duration, period, printable, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";
import { Peers } from "./peers.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */
/** @import { Resource } from "../lib/resource.js" */

const PARENT = { href: link("mirrors"), label: "Mirrors" };

/** @param {Api.Mirror} mirror */
function badge({ state, advice, warning, failing, overdue, peer_silent_since: silent }) {
  const fault =
    (silent && "Peer silent") || (state === "incomplete" && "Incomplete") || (failing && "Failing");
  if (fault) return html`<${Badge} tone="bad">${fault}<//>`;
  if (advice) return html`<${Badge} tone="warn">${words(state)}<//>`;
  if (warning) return html`<${Badge} tone="warn">Partly unusable<//>`;
  if (state !== "mirroring") return html`<${Badge} tone="info">${words(state)}<//>`;
  return html`<${Badge} tone=${overdue ? "warn" : "ok"}>${overdue ? "Overdue" : "Mirroring"}<//>`;
}

/** @param {Api.Mirror} mirror */
function lag({ point, lag_seconds: seconds }) {
  return point ? atMost(seconds) : "No finished point";
}

export function Mirrors() {
  const mirrors = usePages("/mirrors");
  /** @type {Resource<List<Api.Peer>>} */
  const peers = useList("/peers");
  const lacksPeer = peers.data?.items.every(({ state }) => state !== "paired");
  const open = () => openDialog(lacksPeer ? PairFirst : dialogs.AddMirror, {});
  const add =
    may("administer") &&
    html`<${Button} kind="primary" icon="plus" disabled=${!peers.data && !peers.error}
      onClick=${open}>
      Add mirror
    <//>`;
  const name = (/** @type {Api.Mirror} */ one) =>
    twoLines(html`<a href=${link("mirrors", one.name)}>${one.name}</a>`, one.disks.join(", "));
  const list = (/** @type {List<Api.Mirror>} */ { items }) =>
    items.length === 0
      ? html`<${Empty} icon="copy" title="Nothing is mirrored">
          Pair this cluster with a peer, and then add a mirror where the data is.
        <//>`
      : table("Mirrors", items, (one) => one.name, [
          { title: "Name", cell: name },
          { title: "Peer", cell: ({ peer }) => peer },
          { title: "Role", cell: ({ role }) => words(role) },
          { title: "Lag", cell: (one) => twoLines(lag(one), `Every ${period(one.every_seconds)}`) },
          { title: "State", kind: "wide", cell: badge },
        ]);
  return html`<${Page} title="Mirrors" actions=${add}
    summary="Standby copies of disks, shares and buckets in a second cluster.">
    <${Card}><${Loaded} resource=${mirrors}>${list}<//>${mirrors.pager}<//>
    <${Peers} peers=${peers} />
  <//>`;
}

/** @param {Api.Mirror} mirror */
function actions(mirror) {
  const { name, role, serving, point } = mirror;
  const isStandby = !serving && role !== "promoting";
  const mayResync = isStandby && role !== "primary" && may("administer");
  const mayChangeDisks = serving && may("administer");
  const sync = () => report(send("POST", path`/mirrors/${name}/sync`), `Took a point of ${name}.`);
  /** @type {(text: string, dialog: typeof dialogs.EditMirror, kind?: string) => unknown} */
  const button = (text, dialog, kind) =>
    html`<${Button} kind=${kind} onClick=${() => openDialog(dialog, { mirror })}>${text}<//>`;
  return [
    serving && html`<${Button} onClick=${sync}>Sync now<//>`,
    serving && button("Edit", dialogs.EditMirror),
    mayChangeDisks && button("Add disk", dialogs.AddMirrorDisk),
    mayChangeDisks && mirror.disks.length > 1 && button("Remove disk", dialogs.RemoveMirrorDisk),
    role === "primary" && button("Demote", dialogs.DemoteMirror),
    role === "secondary" && point && button("Drill", dialogs.DrillMirror),
    isStandby && button("Promote", dialogs.PromoteMirror),
    mayResync && button("Resync", dialogs.ResyncMirror),
    may("administer") && button("Delete", dialogs.DeleteMirror, "danger"),
  ];
}

/** @param {Api.MirrorTransfer} round */
function transfer({ copied_bytes: copied, received_bytes: received, duration_ms: ms }) {
  return `${bytes(copied)} copied, ${bytes(received)} over the link, in ${duration(ms / 1000)}`;
}

/** @param {Api.Mirror} mirror */
function details(mirror) {
  const { advice, error, diverged, peer_role: seen, peer_silent_since: silent } = mirror;
  const leftOut = mirror.left_out_disks;
  const uncopied = mirror.uncopied_disks.filter((one) => !leftOut.includes(one));
  const disks = mirror.disks.map((one) => html`<div>
    <a href=${link("disks", one)}>${one}</a>
  </div>`);
  return html`
    ${error && html`<${Notice} tone="bad">${withCommands(printable(error))}<//>`}
    ${mirror.warning && html`<${Notice} tone="warn">Warning ${printable(mirror.warning)}.<//>`}
    ${advice && html`<${Notice} tone="warn">Needs an operator: ${withCommands(advice)}.<//>`}
    <${Card}><${Facts} rows=${[
      ["Role", `${words(mirror.role)} (epoch ${mirror.epoch})`],
      ["Peer", twoLines(mirror.peer, seen && `Last seen as ${seen} (epoch ${mirror.peer_epoch})`)],
      !!silent && ["Peer fell silent", html`<${Ago} time=${silent} />`],
      ["Lag", twoLines(lag(mirror), mirror.point)],
      ["Every", period(mirror.every_seconds)],
      ["Disks", disks],
      leftOut.length > 0 && ["Left out", twoLines(leftOut.join(", "), "No copy to fail over to")],
      uncopied.length > 0 && ["Not copied yet", uncopied.join(", ")],
      !!mirror.round && ["Round under way", transfer(mirror.round)],
      !!mirror.last_round && ["Last round", transfer(mirror.last_round)],
      mirror.held_bytes != null && ["Space held", bytes(mirror.held_bytes)],
      !!diverged && ["Diverged data", twoLines(diverged, "Snapshots of the disks at that time")],
    ]} /><//>
  `;
}

/** @param {{ item: string }} props */
export function Mirror({ item: name }) {
  /** @type {Resource<Api.Mirror>} */
  const resource = useResource(path`/mirrors/${name}`);
  const mirror = resource.data;
  return html`<${Page} title=${name} parent=${PARENT} badges=${mirror && badge(mirror)}
    actions=${mirror && may("operate") && actions(mirror)}>
    <${Loaded} resource=${resource}>${details}<//>
  <//>`;
}

/** @param {Api.DiskMirror} mirror */
export function mirrorNotice({ name, standby, no_copy: noCopy }) {
  const mirror = may("view") ? html`<a href=${link("mirrors", name)}>${name}</a>` : name;
  if (noCopy) {
    return html`<${Notice} tone="warn">
      Mirror ${mirror} leaves this out. ${withCommands(noCopy)}
    <//>`;
  }
  const text = standby
    ? html`This is a standby copy. No client can use it until mirror ${mirror} is promoted.`
    : html`This is the primary copy in mirror ${mirror}.`;
  return html`<${Notice} tone="info">${text}<//>`;
}
