// The card that shows on which nodes a disk's copies are.

import { Card, Meter, Notice } from "../components/layout.js";
import { Empty, Loaded } from "../components/states.js";
import { Topology } from "../components/topology.js";
import { path } from "../lib/api.js";
import { bytes, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { NODE_STATES } from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */

/** Every shard is asked, and copies seldom move. */
const COPIES_POLL_MS = 10_000;

/**
 * @param {Api.DiskCopies} copies
 * @param {boolean} isClone
 */
function placement({ containers, nodes, warnings }, isClone) {
  const tile = (/** @type {Api.NodeCopies} */ node) => {
    const { tone, label } = NODE_STATES[node.state];
    const href = may("view") ? link("nodes", node.id) : undefined;
    return html`<a key=${node.id} class="server ${tone}" href=${href}>
      <span class="spread">
        <strong>${node.name}</strong><span class="toned small nowrap">${label}</span>
      </span>
      <${Meter} label="Share of the disk on ${node.name}" tone="accent"
        percent=${(node.containers / containers) * 100} />
      <span class="muted small">${bytes(node.stored_bytes)} stored</span>
    </a>`;
  };
  return html`
    ${warnings.map((text) => html`<${Notice} tone="warn">${sentence(text)}<//>`)}
    ${
      nodes.length > 0
        ? html`<${Topology} nodes=${nodes} tile=${tile} compact />
          <p class="hint">A bar shows how much of the disk a node has a copy of.</p>`
        : html`<${Empty} icon="node" title=${isClone ? "No copies of its own" : "No copies yet"}>
            They are placed at the first write.${isClone && " Its parent has the inherited data."}
          <//>`
    }
  `;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Copies({ disk }) {
  const copies = useResource(path`/disks/${disk.name}/copies`, COPIES_POLL_MS);
  return html`<${Card} title="Where its copies are">
    <${Loaded} resource=${copies}>${() => placement(copies.data, Boolean(disk.parent))}<//>
  <//>`;
}
