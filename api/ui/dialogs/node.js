// The dialogs that drain a node, start its maintenance, and remove it.

import { useEffect, useState } from "../vendor/preact-hooks.js";
import { FormDialog } from "../components/dialog.js";
import { Checkbox, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { PurgingDialog } from "../components/trash.js";
import { hasCode, path, send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { link, navigate } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {(target: string) => string} WithPurge */

const DEFAULT_MAINTENANCE_SECONDS = 3600;

/** @param {{ node: Api.Node }} props */
export function DrainNode({ node }) {
  const drain = async (/** @type {WithPurge} */ withPurge) => {
    await send("POST", withPurge(path`/nodes/${node.id}/drain`));
    return `Draining ${node.name}. Follow it under Tasks.`;
  };
  return html`<${PurgingDialog} title="Drain ${node.name}?" action="Drain" onSubmit=${drain}>
    <p>
      Its data and metadata move to other nodes while disks stay available. You can stop the drain
      at any time, and remove the node once it is complete.
    </p>
  <//>`;
}

/** @param {{ node: Api.Node }} props */
export function StartMaintenance({ node }) {
  const { values, bind } = useForm({
    length: quantity(DEFAULT_MAINTENANCE_SECONDS, TIME_UNITS),
    force: false,
  });
  const start = async () => {
    const body = { duration_seconds: valueOf(values.length), force: values.force };
    await send("PUT", path`/nodes/${node.id}/maintenance`, body);
    return `${node.name} is in maintenance.`;
  };
  return html`<${FormDialog} title="Maintenance of ${node.name}" action="Start maintenance"
    danger=${values.force} onSubmit=${start}>
    <p>During maintenance you can stop the node without its copies being rebuilt elsewhere.</p>
    <${QuantityField} label="Ends after" required hint="At most 7 days." ...${bind("length")} />
    <${Checkbox} label="Even if stopping it makes disks unavailable" ...${bind("force")} />
  <//>`;
}

/** @param {{ node: Api.Node }} props */
export function RemoveNode({ node }) {
  const { values, bind } = useForm({ name: "" });
  const [obstacle, setObstacle] = useState("");
  useEffect(() => {
    send("DELETE", path`/nodes/${node.id}?dry_run=true`).catch((error) => {
      // The dialog offers to purge that.
      if (!hasCode(error, "blocked_by_trash")) setObstacle(error.message);
    });
  }, [node.id]);
  const remove = async (/** @type {WithPurge} */ withPurge) => {
    await send("DELETE", withPurge(path`/nodes/${node.id}`));
    navigate(link("nodes"));
    return `Removed ${node.name}.`;
  };
  return html`<${PurgingDialog} title="Remove ${node.name}?" action="Remove node" danger
    disabled=${values.name !== node.name} onSubmit=${remove}>
    <p>The node leaves the cluster for good, and its certificate is refused from then on.</p>
    <${TextField} label="Type the node's name to confirm" ...${bind("name")} />
    ${obstacle && html`<${Notice} tone="bad">${obstacle}<//>`}
  <//>`;
}
