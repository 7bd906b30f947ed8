// The words and tones in which the API's states and policies are shown.

import { isUnchanged } from "./changes.js";
import { count, period, plural, throughput } from "./format.js";
import { INCOMPLETE } from "./snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Tone } from "../components/layout.js" */
/** @typedef {{ tone: Tone, label: string }} Status */

/** @type {Record<Api.Health, Status>} */
export const HEALTH = {
  ok: { tone: "ok", label: "Healthy" },
  degraded: { tone: "warn", label: "Degraded" },
  critical: { tone: "bad", label: "Critical" },
};

/** @type {Record<Api.NodeState, Status>} */
export const NODE_STATES = {
  up: { tone: "ok", label: "Up" },
  down: { tone: "bad", label: "Down" },
  draining: { tone: "info", label: "Draining" },
};

/** @type {Record<string, string>} What a node does in each of its roles. */
export const NODE_ROLES = { pages: "Keeps metadata", hblock: "Stores data", proxy: "Serves hosts" };

/** @type {Record<Api.PlacementRule, string>} */
export const PLACEMENTS = {
  agnostic: "Agnostic",
  "rack-aware": "Rack aware",
  "data-centre-aware": "Data centre aware",
};

/** @type {Record<Api.Residence, string>} */
export const RESIDENCES = { hdd: "HDD", flash: "Flash", auto: "Auto" };

/**
 * A disk's residence is a preference: without such pools its data is on the other kind.
 * @type {Record<Api.Residence, string>}
 */
export const RESIDENCE_POLICIES = { hdd: "Prefers HDD", flash: "Prefers flash", auto: "Auto" };

/** @type {Record<Api.Encryption, string>} */
export const CIPHERS = {
  none: "Off",
  "xchacha20-poly1305": "XChaCha20-Poly1305",
  "aes-256-gcm": "AES-256-GCM",
};

/**
 * @param {Api.DiskDetails} disk
 * @returns {Status}
 */
export function diskStatus({ state, health, reverting, description, mirror }) {
  if (state === "deleting") return { tone: "neutral", label: "Deleting" };
  if (reverting) return { tone: "info", label: "Reverting" };
  if (description.startsWith(INCOMPLETE)) return { tone: "warn", label: "Incomplete" };
  if (mirror?.standby && health === "ok") return { tone: "info", label: "Standby" };
  return health ? HEALTH[health] : { tone: "neutral", label: "Unknown" };
}

/**
 * The tone and the text of a notice on another disk's data that this one reads.
 * @param {Api.FaultySource} source
 */
export function sourceFault({ disk, relation, ...lacking }) {
  const how = relation === "shared" ? "that may be shared with" : "inherited from";
  const data = `Data ${how} ${disk}`;
  if (lacking.unavailable_bytes > 0) return ["bad", `${data} has no live copy.`];
  const fault = lacking.under_replicated_bytes > 0 ? "lacks copies" : "cannot meet its policy";
  return ["warn", `${data} ${fault}.`];
}

/**
 * @param {Api.Node} node
 * @returns {Status}
 */
export function nodeStatus(node) {
  if (node.replaced_by) return { tone: "neutral", label: "Replaced" };
  if (node.drained) return { tone: "neutral", label: "Drained" };
  if (node.maintenance) {
    return { tone: "warn", label: node.state === "down" ? "Down, maintenance" : "Maintenance" };
  }
  if (node.failed) return { tone: "bad", label: "Failed" };
  if (node.suspect && node.state === "up") return { tone: "warn", label: "Suspect" };
  return NODE_STATES[node.state];
}

/**
 * @param {Pick<Api.Policy, "replication_factor" | "residence">} policy
 * @param {Api.ErasureScheme | null} [erasure]
 */
export function copiesSummary({ replication_factor: copies, residence }, erasure) {
  const form = erasure ? `Erasure ${erasure}` : plural(copies, "copy", "copies");
  return `${form} · ${RESIDENCE_POLICIES[residence]}`;
}

/** What a disk gets without a class or a choice. */
export const DEFAULT_POLICY = /** @type {const} */ ({
  replication_factor: 3,
  placement: "agnostic",
  residence: "hdd",
  compression: false,
  deduplication: false,
  client_cache: false,
});

/**
 * Encryption and the block size do not count, as they do not for a class.
 * @param {Pick<Api.Policy, keyof typeof DEFAULT_POLICY>} policy
 * @param {Api.ErasureSetting | null} [erasure]
 */
export function isDefaultPolicy(policy, erasure) {
  return isUnchanged(policy, DEFAULT_POLICY) && (erasure ?? "off") === "off";
}

/** @param {Pick<Api.DiskDetails, "class" | "policy" | "erasure">} disk a disk or a bucket */
export function policyName({ class: name, policy, erasure }) {
  return name ?? (isDefaultPolicy(policy, erasure) ? "Default" : "Custom");
}

/** @param {Pick<Api.Class, "erasure" | "erasure_after_seconds">} source a disk or a class */
export function erasureSummary({ erasure, erasure_after_seconds: seconds }) {
  return erasure && seconds ? `${erasure}, after ${period(seconds)}` : "Off";
}

/** @type {Record<Api.Codec, string>} */
export const CODECS = { snappy: "Snappy", zstd: "zstd" };

/**
 * @param {Pick<Api.Policy, keyof typeof DEFAULT_POLICY | "encryption">} policy
 * @param {Api.ErasureScheme | null} [erasure]
 */
export function policySummary(policy, erasure) {
  const spread = policy.placement !== "agnostic" && PLACEMENTS[policy.placement].toLowerCase();
  const parts = [
    copiesSummary(policy, erasure),
    spread,
    policy.deduplication && "deduplicated",
    policy.compression && "compressed",
    policy.encryption !== "none" && "encrypted",
    policy.client_cache && "cached",
  ];
  return parts.filter(Boolean).join(" · ");
}

/**
 * The data services of a policy, as rows of facts.
 * @param {Api.Policy} policy
 * @param {Api.Codec} codec
 * @returns {[string, string][]}
 */
export function serviceFacts(policy, codec) {
  const { deduplication, compression, encryption, client_cache: cache } = policy;
  const onOff = (/** @type {boolean} */ isOn) => (isOn ? "On" : "Off");
  return [
    ["Deduplication", onOff(deduplication)],
    ["Compression", compression && codec === "zstd" ? "On (zstd)" : onOff(compression)],
    ["Encryption", CIPHERS[encryption]],
    ["Client-side caching", onOff(cache)],
  ];
}

/** @param {Api.Qos} qos */
export function qosSummary({ max_iops: iops, max_bytes_per_second: bytes }) {
  const limits = [iops && `${count(iops)} IOPS`, bytes && throughput(bytes)];
  return limits.filter(Boolean).join(" · ") || "Unlimited";
}

/**
 * Whether its contents can be changed here. A standby changes only with its primary.
 * @param {{ read_only: boolean, mirror?: Api.DiskMirror | null }} disk or a bucket
 */
export function isWritable(disk) {
  return !disk.read_only && !disk.mirror?.standby;
}
