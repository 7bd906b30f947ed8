// The page of one node: its pools, drives and details, and the actions on it.

import { openDialog } from "../components/dialog.js";
import {
  Ago,
  Button,
  Card,
  Facts,
  Meter,
  Notice,
  Page,
  Stat,
  statusBadge,
} from "../components/layout.js";
import { Menu } from "../components/menu.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { report } from "../components/toasts.js";
import { DrainNode, RemoveNode, StartMaintenance } from "../dialogs/node.js";
import { AddPool, DrainPool, GrowPool, RemovePool, ReopenPool } from "../dialogs/pool.js";
import { hasCode, path, send } from "../lib/api.js";
import {
  UNKNOWN,
  absoluteTime,
  bytes,
  count,
  duration,
  plural,
  relativeTime,
  sentence,
  words,
} from "../lib/format.js";
import { html } from "../lib/html.js";
import { NODE_ROLES, RESIDENCES, nodeStatus } from "../lib/labels.js";
import { maintenanceEnd } from "../lib/planned.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";
import { NodeDrives } from "./node-drives.js";

/** @import * as Api from "hedgerow-api" */
/** @import { View } from "../lib/html.js" */
/** @import { Status } from "../lib/labels.js" */
/** @import { Resource } from "../lib/resource.js" */

/** @type {Record<Api.PoolState, Status>} */
const POOL_STATES = {
  ok: { tone: "ok", label: "OK" },
  full: { tone: "warn", label: "Full" },
  failed: { tone: "bad", label: "Failed" },
  unknown: { tone: "neutral", label: "Unknown" },
};

/**
 * The buttons that apply to a node in its state.
 * @param {Api.Node} node
 */
export function nodeActions(node) {
  /** @type {(icon: string, text: string, onClick: () => void, kind?: string) => unknown} */
  const button = (icon, text, onClick, kind) =>
    html`<${Button} key=${text} kind=${kind} icon=${icon} onClick=${onClick}>${text}<//>`;
  const end = (/** @type {string} */ what) => () =>
    report(send("DELETE", path`/nodes/${node.id}/${what}`), `Ended the ${what} of ${node.name}.`);
  return [
    node.maintenance
      ? button("check", "End maintenance", end("maintenance"))
      : button("pause", "Maintenance", () => openDialog(StartMaintenance, { node })),
    node.state === "draining" && button("undo", "Stop draining", end("drain")),
    node.state === "up" && button("drain", "Drain", () => openDialog(DrainNode, { node })),
    may("administer") &&
      button("trash", "Remove", () => openDialog(RemoveNode, { node }), "danger"),
  ];
}

/** @param {Api.Pool} pool */
function usage({ used_bytes: used, available_bytes: available, used_percent: percent }) {
  if (percent == null) return UNKNOWN;
  return html`${bytes(used)} <span class="muted">used, ${bytes(available)} free</span>
    <${Meter} label="Space used" percent=${percent} />`;
}

/**
 * @param {Api.Pool} pool
 * @returns {Status}
 */
function poolStatus(pool) {
  if (pool.state !== "ok" || !pool.draining) return POOL_STATES[pool.state];
  return { tone: "info", label: pool.containers === 0 ? "Drained" : "Draining" };
}

/**
 * The menu with what applies to a pool in its state.
 * @param {Api.Node} node
 * @param {Api.Pool} pool
 */
function poolActions(node, pool) {
  const { directory, state, draining, system, containers, holds_data } = pool;
  if (directory == null || state === "unknown") return null;
  /** @type {(icon: string, label: string, dialog: (props: any) => View, kind?: string) => View} */
  const entry = (icon, label, dialog, kind) => html`<${Button} icon=${icon} kind=${kind}
    onClick=${() => openDialog(dialog, { node, directory, pool })}>${label}<//>`;
  const route = path`/nodes/${node.id}/pools/${directory}/drain`;
  const stop = () => report(send("DELETE", route), `Ended the drain of ${directory}.`);
  const hasFailed = state === "failed";
  const isAdmin = may("administer");
  const isEmpty = hasFailed || (draining && containers === 0);
  const entries = [
    hasFailed && isAdmin && entry("undo", "Open again", ReopenPool),
    !hasFailed && isAdmin && holds_data && entry("plus", "Grow", GrowPool),
    !hasFailed && !draining && entry("drain", "Drain", DrainPool),
    !hasFailed && draining && html`<${Button} icon="undo" onClick=${stop}>Stop draining<//>`,
    isEmpty && isAdmin && !system && entry("trash", "Remove", RemovePool, "danger"),
  ].filter(Boolean);
  return entries.length > 0 && html`<${Menu} label="Actions on ${directory}">${entries}<//>`;
}

/** @param {Api.NodeHost} host */
function hostFigures({ version, load_percent: load, ...host }) {
  return html`<div class="columns stats">
    <${Stat} label="Version" value=${version} />
    <${Stat} label="Load" value=${load == null ? UNKNOWN : `${load} %`}
      detail="Of ${plural(host.processors, "processor")}, over a minute">
      <${Meter} label="Load" percent=${load ?? 0} />
    <//>
    <${Stat} label="Memory" value=${bytes(host.resident_bytes)} detail="Resident" />
    <${Stat} label="Running for" value=${duration(host.uptime_seconds)} />
  </div>`;
}

/** @param {Api.NodeDetails} node */
function stateNotice(node) {
  const { state, suspect, reason, last_contact: contact } = node;
  const end = maintenanceEnd(node);
  const text = suspect ?? (state !== "up" && reason);
  if (!text && !contact && !end) return false;
  return html`<${Notice} tone=${state === "draining" && !contact ? "info" : "warn"}>
    ${end && html`<div>${end}</div>`}
    ${text && html`<div>${withCommands(sentence(text))}</div>`}
    ${
      contact &&
      html`<div>
        Last contact: ${absoluteTime(contact)} (${relativeTime(contact)}), to within a minute.
      </div>`
    }
  <//>`;
}

/** @param {Api.Pool} pool */
function poolName({ directory, id, reason, suspect, holds_data: holdsData }) {
  if (directory == null) return twoLines("Not reported", `Pool id ${id}`);
  return twoLines(directory, reason ?? suspect ?? (!holdsData && "Metadata only"));
}

/** @param {Api.NodeDetails} node */
function details(node) {
  const isUp = node.state === "up";
  const add = html`<${Button} icon="plus" onClick=${() => openDialog(AddPool, { node })}>
    Add pool
  <//>`;
  const label = (/** @type {Api.Pool} */ pool) => pool.directory ?? pool.id ?? "";
  const expires = node.certificate_expires;
  return html`
    ${stateNotice(node)}
    ${node.host && hostFigures(node.host)}
    <${Card} title="Storage pools" summary="One for each drive."
      actions=${isUp && may("administer") && add}>
      ${
        node.pools.length === 0
          ? html`<${Empty} icon="disk" title="This node has no pools" />`
          : table("Storage pools", node.pools, label, [
              { title: "Directory", cell: poolName },
              { title: "State", cell: (pool) => statusBadge(poolStatus(pool)) },
              { title: "Device", cell: (pool) => RESIDENCES[pool.residence] },
              { title: "Capacity", cell: (pool) => bytes(pool.capacity_bytes) },
              { title: "Disk slices", kind: "number", cell: (pool) => count(pool.containers) },
              { title: "Space", kind: "wide", cell: usage },
              isUp &&
                may("operate") && {
                  title: "Actions",
                  kind: "actions",
                  cell: (pool) => poolActions(node, pool),
                },
            ])
      }
    <//>
    <${NodeDrives} node=${node} />
    <div class="columns">
      <${Card} title="Identity">
        <${Facts} rows=${[
          ["Address", node.address],
          ["Id", html`<code>${node.id}</code>`],
          ["TLS", node.tls && words(node.tls)],
          !!expires && ["Certificate expires", html`<${Ago} time=${expires} />`],
        ]} />
      <//>
      <${Card} title="Work">
        <${Facts} rows=${[
          ["Roles", node.roles.map((role) => NODE_ROLES[role] ?? role).join(" · ")],
          ["Slices of disks stored", count(node.containers)],
          ["Metadata replicas", count(node.metadata_replicas)],
        ]} />
      <//>
    </div>
  `;
}

/** @param {{ item: string }} props the node's name or id */
export function Node({ item }) {
  /** @type {Resource<Api.NodeDetails>} */
  const resource = useResource(path`/nodes/${item}`);
  const isGone = hasCode(resource.error, "not_found");
  const node = resource.data;
  return html`<${Page} title=${node?.name ?? "Node"}
    parent=${{ href: link("nodes"), label: "Nodes" }}
    summary=${node && `Data centre ${node.data_centre}, rack ${node.rack}`}
    badges=${node && statusBadge(nodeStatus(node))}
    actions=${node && may("operate") && nodeActions(node)}>
    ${
      isGone
        ? html`<${Card}>
            <${Empty} icon="node" title="No such node">It may have been removed.<//>
          <//>`
        : html`<${Loaded} resource=${resource}>${details}<//>`
    }
  <//>`;
}
