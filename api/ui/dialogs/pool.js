// The dialogs that add, grow, drain and remove a pool of a node.

import { FormDialog } from "../components/dialog.js";
import { SelectField, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { QuantityField, SIZE_UNITS, quantity, valueOf } from "../components/quantity.js";
import { path } from "../lib/api.js";
import { html } from "../lib/html.js";
import { RESIDENCES } from "../lib/labels.js";
import { seen, sendIf } from "../lib/seen.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {{ node: Api.Node, directory: string, pool: Api.Pool }} Named */

/** @param {{ node: Api.NodeDetails }} props */
export function AddPool({ node }) {
  const kinds = new Set(node.pools.map(({ residence }) => residence));
  const { values, bind } = useForm({
    directory: "",
    capacity: quantity(null, SIZE_UNITS),
    residence: /** @type {Api.Residence} */ (kinds.has("hdd") ? "hdd" : "flash"),
    journal: "",
  });
  const isHdd = values.residence === "hdd";
  const kind = RESIDENCES[values.residence];
  const add = async (/** @type {Api.Pool | undefined} */ present) => {
    const what = seen.pool(node, values.directory, present);
    await sendIf(what, "PUT", path`/nodes/${node.id}/pools/${values.directory}`, {
      capacity_bytes: valueOf(values.capacity),
      residence: values.residence,
      journal_directory: (isHdd && values.journal) || null,
    });
    return `${node.name} has the pool ${values.directory}.`;
  };
  return html`<${FormDialog} title="Add a pool to ${node.name}" action="Add pool" onSubmit=${add}
    overwrite="Apply these settings to that pool">
    <p>The node goes on serving, and data moves to the new pool by itself.</p>
    <${TextField} label="Directory" required placeholder="pool-3"
      hint="Where the drive is mounted or linked, below the node's data directory."
      ...${bind("directory")} />
    <${QuantityField} label="Capacity" required ...${bind("capacity")} />
    <${SelectField} label="Device" ...${bind("residence")}
      options=${[["hdd", RESIDENCES.hdd], ["flash", RESIDENCES.flash]]} />
    ${
      !kinds.has(values.residence) &&
      html`<${Notice} tone="warn">
        As the only ${kind} pool of ${node.name}, it takes that node's data of all disks that prefer
        this kind.
      <//>`
    }
    ${
      isHdd &&
      html`<${TextField} label="Journal directory" hint="Optional: a directory on flash."
        ...${bind("journal")} />`
    }
  <//>`;
}

/** @param {Named} props */
export function GrowPool({ node, directory, pool }) {
  const { values, bind } = useForm({ capacity: quantity(null, SIZE_UNITS) });
  const grow = async () => {
    const body = { capacity_bytes: valueOf(values.capacity) };
    const target = path`/nodes/${node.id}/pools/${directory}`;
    await sendIf(seen.pool(node, directory, pool), "PUT", target, body);
    return `${directory} has its new capacity.`;
  };
  return html`<${FormDialog} title="Grow ${directory}" action="Grow" onSubmit=${grow}>
    <p>If the configuration file of ${node.name} lists the pool, raise its capacity there first.</p>
    <${QuantityField} label="New capacity" required ...${bind("capacity")} />
  <//>`;
}

/** @param {Named} props */
export function ReopenPool({ node, directory, pool }) {
  const reopen = async () => {
    const target = path`/nodes/${node.id}/pools/${directory}`;
    await sendIf(seen.pool(node, directory, pool), "PUT", target, {});
    return `${directory} serves again.`;
  };
  return html`<${FormDialog} title="Open ${directory} again?" action="Open" onSubmit=${reopen}>
    <p>
      Mount the repaired drive, or an empty one, at ${directory} first. An empty drive becomes a new
      pool, and fills by itself.
    </p>
  <//>`;
}

/** @param {Named} props */
export function DrainPool({ node, directory, pool }) {
  const drain = async () => {
    const target = path`/nodes/${node.id}/pools/${directory}/drain`;
    await sendIf(seen.pool(node, directory, pool), "POST", target);
    return `Draining ${directory}.`;
  };
  return html`<${FormDialog} title="Drain ${directory}?" action="Drain" onSubmit=${drain}>
    <p>Its data moves to other pools while disks stay available. You can stop that at any time.</p>
  <//>`;
}

/** @param {Named} props */
export function RemovePool({ node, directory, pool }) {
  const remove = async () => {
    const target = path`/nodes/${node.id}/pools/${directory}`;
    await sendIf(seen.pool(node, directory, pool), "DELETE", target);
    return `Removed ${directory}. Its drive can be unmounted.`;
  };
  return html`<${FormDialog} title="Remove ${directory}?" action="Remove pool" danger
    onSubmit=${remove}>
    <p>${node.name} closes the pool, and opens it at no later start. Its files stay.</p>
  <//>`;
}
