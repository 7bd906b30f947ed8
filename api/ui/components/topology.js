// Draws nodes in their racks, and racks in their data centres.

import { plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Icon } from "./icon.js";

/** @import { View } from "../lib/html.js" */

/** Sorts `r2` before `r10`. */
const { compare } = new Intl.Collator("en", { numeric: true });

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} key
 */
function groups(items, key) {
  return [...Map.groupBy(items, key)].sort(([a], [b]) => compare(a, b));
}

/**
 * @template {{ name: string, data_centre: string, rack: string }} T
 * @param {{ nodes: T[], tile: (node: T) => View, compact?: boolean }} props
 *   a compact drawing fits inside a card
 */
export function Topology({ nodes, tile, compact }) {
  const sorted = nodes.toSorted((a, b) => compare(a.name, b.name));
  const heading = compact ? "h3" : "h2";
  const rack = (/** @type {[string, T[]]} */ [name, members]) =>
    html`<div key=${name} class="rack" role="group" aria-label="Rack ${name}">
      <div class="rack-name">${!/^rack/i.test(name) && "Rack "}<strong>${name}</strong></div>
      ${members.map(tile)}
    </div>`;
  const site = (/** @type {[string, T[]]} */ [name, members]) => {
    const racks = groups(members, (node) => node.rack);
    return html`<section key=${name} class="site ${compact ? "" : "card"}"
      style=${{ "--racks": racks.length }}>
      <div class="row">
        <${Icon} name="site" />
        <${heading}>${name}<//>
        <span class="muted small">${plural(members.length, "node")}</span>
      </div>
      <div class="racks">${racks.map(rack)}</div>
    </section>`;
  };
  return html`<div class="sites ${compact ? "compact" : ""}">
    ${groups(sorted, (node) => node.data_centre).map(site)}
  </div>`;
}
