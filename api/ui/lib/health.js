// Which nodes and disks of a cluster's status are not healthy.

import { nodeStatus } from "./labels.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Status } from "./labels.js" */

/** The kinds of alert about a fault of one node. Their subject is `NODE` or `NODE/PART`. */
const NODE_FAULTS = new Set([
  "clock_skew",
  "data_directory_full",
  "drive_failing",
  "drive_hung",
  "key_unavailable",
  "mtu_mismatch",
  "nearly_full",
  "pair_address",
  "pool_failed",
  "replica_damaged",
  "replica_lagging",
]);

/**
 * A node's state together with that of its pools and drives, and the alerts behind it.
 * @param {Api.Node} node
 * @param {Pick<Api.ClusterStatus, "pools" | "alerts">} status
 * @returns {Status & { faults: Api.Alert[] }}
 */
export function nodeHealth(node, { pools, alerts }) {
  const own = nodeStatus(node);
  // A replaced node shares its name with its successor.
  if (node.replaced_by) return { ...own, faults: [] };
  const faults = alerts.filter(
    ({ kind, subject }) => NODE_FAULTS.has(kind) && subject.split("/")[0] === node.name,
  );
  const hasBadPool = pools.some(
    (pool) => pool.node === node.name && (pool.state !== "ok" || pool.suspect),
  );
  if (own.tone !== "ok" || (faults.length === 0 && !hasBadPool)) return { ...own, faults };
  const isCritical = faults.some(({ severity }) => severity === "critical");
  return { tone: isCritical ? "bad" : "warn", label: "Up, not healthy", faults };
}

/**
 * The disks that are not healthy, the critical ones first.
 * @template {{ health: Api.Health }} T
 * @param {T[]} disks
 */
export function ailingDisks(disks) {
  return ["critical", "degraded"].flatMap((health) => disks.filter((it) => it.health === health));
}
