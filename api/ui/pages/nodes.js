// The nodes, drawn by data centre and rack.

import { openDialog } from "../components/dialog.js";
import { Select } from "../components/fields.js";
import { Button, Meter, Page, statusBadge } from "../components/layout.js";
import { Menu } from "../components/menu.js";
import { Empty, Loaded } from "../components/states.js";
import { Topology } from "../components/topology.js";
import { AddServer } from "../dialogs/join.js";
import { useFilter } from "../lib/filter.js";
import { bytes, plural, words } from "../lib/format.js";
import { nodeHealth } from "../lib/health.js";
import { html } from "../lib/html.js";
import { maintenanceEnd } from "../lib/planned.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";
import { nodeActions } from "./node.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

/**
 * @param {Api.Node} node
 * @param {Api.Pool[]} pools those of the node
 * @param {ReturnType<typeof nodeHealth>} status
 */
function server(node, pools, status) {
  const known = pools.filter((pool) => pool.holds_data && pool.used_bytes != null);
  const used = known.reduce((sum, pool) => sum + (pool.used_bytes ?? 0), 0);
  const total = known.reduce((sum, pool) => sum + (pool.available_bytes ?? 0), used);
  const faults = [...new Set(status.faults.map(({ kind }) => words(kind)))].join(" · ");
  const end = maintenanceEnd(node);
  const noFigures = node.roles.includes("hblock") ? "Use unknown" : "Stores no data";
  return html`<div key=${node.id} class="server ${status.tone}">
    <div class="spread">
      <a href=${link("nodes", node.id)}>${node.name}</a>${statusBadge(status)}
    </div>
    <span class="muted small">
      ${node.address}${node.host?.load_percent != null && ` · load ${node.host.load_percent} %`}
    </span>
    ${end && html`<span class="muted small">${end}</span>`}
    ${faults && html`<span class="toned bad small">${faults}</span>`}
    <${Meter} label="Space used on ${node.name}" percent=${(used / total) * 100} />
    <div class="server-footer">
      <span class="muted small grow">
        ${known.length > 0 ? `${bytes(used)} of ${bytes(total)}` : noFigures}
      </span>
      ${may("operate") && html`<${Menu} label="Actions on ${node.name}">${nodeActions(node)}<//>`}
    </div>
  </div>`;
}

/**
 * @param {Api.ClusterStatus} status
 * @param {string} health "ok", "unhealthy", or empty for all
 */
function drawing(status, health) {
  const { nodes, pools } = status;
  // Pools name their node, and a replaced node shares its name with its successor.
  const poolsOf = Map.groupBy(pools, (pool) => pool.node);
  const tile = (/** @type {Api.Node} */ node) =>
    server(node, (!node.replaced_by && poolsOf.get(node.name)) || [], nodeHealth(node, status));
  const isWell = (/** @type {Api.Node} */ node) => nodeHealth(node, status).tone === "ok";
  const shown = nodes.filter((node) => !health || isWell(node) === (health === "ok"));
  if (shown.length === 0) return html`<${Empty} icon="search" title="No node matches" />`;
  return html`<${Topology} nodes=${shown} tile=${tile} />`;
}

export function Nodes() {
  /** @type {Resource<Api.ClusterStatus>} */
  const status = useResource("/status");
  const health = useFilter("health");
  const options = Object.entries({ "": "Any health", unhealthy: "Not healthy", ok: "Healthy" });
  const nodes = status.data?.nodes.filter((node) => !node.replaced_by) ?? [];
  const sites = new Set(nodes.map((node) => node.data_centre)).size;
  const add = html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(AddServer, {})}>
    Add server
  <//>`;
  return html`<${Page} title="Nodes" actions=${may("administer") && add}
    summary=${sites > 0 && `${plural(nodes.length, "node")} in ${plural(sites, "data centre")}.`}>
    <div class="toolbar">
      <${Select} aria-label="Health" options=${options} ...${health.field} />
    </div>
    <${Loaded} resource=${status}>
      ${(/** @type {Api.ClusterStatus} */ data) => drawing(data, health.applied)}
    <//>
  <//>`;
}
