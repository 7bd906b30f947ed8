// The drives of a node's machine: their pools and their SMART health.

import { Ago, Card, Notice, statusBadge } from "../components/layout.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { path } from "../lib/api.js";
import { UNKNOWN, bytes, capitalise, plural, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Status } from "../lib/labels.js" */
/** @import { Resource } from "../lib/resource.js" */

/** @type {Record<Api.DriveHealth, Status>} */
const HEALTH = {
  ok: { tone: "ok", label: "OK" },
  warning: { tone: "warn", label: "Warning" },
  failing: { tone: "bad", label: "Failing" },
  unknown: { tone: "neutral", label: "Unknown" },
};

/** @param {Api.Drive} drive */
function usage({ state, pools, contents }) {
  const parts = pools
    .map(({ directory, part }) => (part === "data" ? directory : `${part} of ${directory}`))
    .join(", ");
  return state === "pool" ? parts : twoLines(capitalise(state), parts || contents);
}

/** @param {Api.Drive} drive */
function reading({ checked, temperature_celsius: heat, power_on_hours: hours, ...drive }) {
  const figures = [
    heat != null && `${heat} °C`,
    hours != null && plural(hours, "hour"),
    drive.wear_percent != null && `${drive.wear_percent} % worn`,
  ];
  return twoLines(html`<${Ago} time=${checked} />`, figures.filter(Boolean).join(", "));
}

/** @param {Api.Drive} drive */
function health({ health: verdict, health_reason: reason }) {
  return html`${statusBadge(HEALTH[verdict])}
    ${reason && html`<div class="muted small">${withCommands(reason)}</div>`}`;
}

/**
 * @param {Api.Drive[]} drives
 * @param {boolean} [withNodes]
 */
export function driveTable(drives, withNodes = false) {
  const kind = (/** @type {Api.Drive} */ drive) =>
    `${bytes(drive.size_bytes)} ${drive.rotational ? "HDD" : "flash"}`;
  const key = (/** @type {Api.Drive} */ { node, device, serial, state }) =>
    `${node} ${device} ${serial} ${state}`;
  return table("Drives", drives, key, [
    { title: "Device", cell: (drive) => twoLines(drive.device, kind(drive)) },
    withNodes && {
      title: "Node",
      cell: ({ node }) => html`<a href=${link("nodes", node)}>${node}</a>`,
    },
    { title: "Use", cell: usage },
    { title: "Model", kind: "double", cell: (drive) => drive.model ?? UNKNOWN },
    { title: "Serial number", kind: "double", cell: (drive) => drive.serial ?? UNKNOWN },
    { title: "Health", kind: "wide", cell: health },
    { title: "Checked", kind: "double", cell: reading },
  ]);
}

/** @param {Api.DriveInventory} inventory */
function list({ drives, unreported }) {
  const reason = unreported.length > 0 && `${sentence(unreported[0].reason)}.`;
  if (drives.length === 0) {
    const title = reason ? "The node has not reported its drives" : "The node finds no drives";
    return html`<${Empty} icon="drive" title=${title}>${reason && withCommands(reason)}<//>`;
  }
  return html`${reason && html`<${Notice} tone="warn">${reason}<//>`}${driveTable(drives)}`;
}

/** @param {{ node: Api.Node }} props */
export function NodeDrives({ node }) {
  /** @type {Resource<Api.DriveInventory>} */
  const resource = useResource(path`/nodes/${node.id}/drives`);
  return html`<${Card} title="Drives" summary="All drives of its server, with their SMART health.">
    <${Loaded} resource=${resource}>${list}<//>
  <//>`;
}
