// Changes that apply only to what the user saw, and what to tell the user when that has changed.
//
// Invariant: the tag that a change names is that of the object which its dialog showed.

import { ApiError, exchange, get, hasCode, path, warnings, withQuery } from "./api.js";
import { absoluteTime, bytes, keyWords, period, printable, throughput } from "./format.js";
import { snapshotPath } from "./snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Method } from "./api.js" */
/** @typedef {{ etag?: string | null, id?: unknown } & Record<string, any>} Tagged */

/**
 * @typedef {object} Seen
 * @property {string} label begins a sentence about the object
 * @property {Tagged | null} was what the dialog shows; null if it creates the object
 * @property {() => Promise<Tagged | null>} read its present state; null if there is none
 * @property {string} keys the fields that describe it to the user, separated by spaces
 */

const POLICY = "description policy erasure codec qos";
const SIZES = "size_bytes used_bytes snapshots";
const OWNER = "tenant class protected";

/** The fields that are shown only to tell two objects of one name apart. */
const CONTENTS = ["used_bytes", "snapshots", "objects", "created_at"];

/** @type {Record<string, string>} */
const LABELS = { ip_ranges: "IP ranges", max_iops: "Max IOPS", chap_user: "CHAP user", url: "URL" };

/**
 * @param {string} label
 * @param {string} target
 * @param {Tagged | null | undefined} was
 * @param {string} keys
 * @returns {Seen}
 */
function at(label, target, was, keys) {
  const read = () =>
    get(target).catch((error) => (hasCode(error, "not_found") ? null : Promise.reject(error)));
  return { label, was: was ?? null, read, keys };
}

/** @param {string} pattern */
async function readSilence(pattern) {
  /** @type {{ items: Api.Silence[] }} */
  const { items } = await get(withQuery("/alerts/silences", { limit: 500 }));
  return items.find((one) => one.pattern === pattern) ?? null;
}

/** For each kind of object, the `Seen` of one. */
export const seen = {
  /** @param {Api.DiskDetails} it */
  disk: (it) =>
    at(
      `The ${it.kind === "block" ? "disk" : it.kind} ${it.name}`,
      path`/disks/${it.name}`,
      it,
      `${SIZES} ${OWNER} ${POLICY} access schedule data_centres rdm space_threshold_percent`,
    ),
  /** @param {Api.Bucket} it */
  bucket: (it) =>
    at(
      `The bucket ${it.name}`,
      path`/buckets/${it.name}`,
      it,
      `created_at objects snapshots quota_bytes quota_objects ${OWNER} ${POLICY}`,
    ),
  /** @type {(bucket: string, it: Tagged) => Seen} */
  bucketSettings: (bucket, it) =>
    at(
      `The configuration of ${bucket}`,
      path`/buckets/${bucket}/settings`,
      it,
      "versioning policy lifecycle disabled_lifecycle_rules notifications event_queue.limit",
    ),
  /** @param {Api.Snapshot} it */
  snapshot: (it) =>
    at(`The snapshot ${it.name}`, snapshotPath(it), it, "created_at size_bytes description holds"),
  /** @type {(target: string, it?: Tagged | null) => Seen} */
  backupSchedule: (target, it) => at("The backup schedule", target, it, "schedule"),
  /** @type {(pattern: string, it?: Tagged | null) => Seen} */
  silence: (pattern, it) => ({
    label: `${it ? "The" : "A"} silence of ${pattern}`,
    was: it ?? null,
    read: () => readSilence(pattern),
    keys: "author expires_at critical comment",
  }),
  /** @type {(node: Api.Node, directory: string, it?: Tagged | null) => Seen} */
  pool: (node, directory, it) =>
    at(
      `The pool ${directory}`,
      path`/nodes/${node.id}/pools/${directory}`,
      it,
      "capacity_bytes used_bytes residence state",
    ),
  /** @param {Api.Tenant} it */
  tenant: (it) =>
    at(
      `The tenant ${it.name}`,
      path`/tenants/${it.name}`,
      it,
      "description quota_bytes quota_counts_snapshots proxies qos classes suspended",
    ),
  /** @param {Api.Class} it */
  class: (it) => at(`The class ${it.name}`, path`/classes/${it.name}`, it, POLICY),
  /** @param {Api.AccessKey} it */
  key: (it) => at(`The key ${it.name}`, path`/keys/${it.id}`, it, "name tenant created_at"),
  /** @param {Api.Token} it */
  token: (it) =>
    at(`The token ${it.name}`, path`/tokens/${it.name}`, it, "role tenant created_by created_at"),
  /** @type {(name: string, it?: Tagged | null) => Seen} */
  destination: (name, it) =>
    at(`The destination ${name}`, path`/destinations/${name}`, it, "host tenant changed_by"),
  /** @param {Tagged} it */
  settings: (it) => at("The cluster's configuration", "/settings", it, "settings"),
  /** @param {Tagged} it */
  webhook: (it) => at("The webhook", "/alerts/webhook", it, "url"),
  /** @param {Tagged} it */
  mail: (it) => at("The mail of alerts", "/alerts/mail", it, "settings"),
  /** @param {Api.Peer} it */
  peer: (it) =>
    at(
      `The peer ${it.name}`,
      path`/peers/${it.name}`,
      it,
      "state addresses bandwidth class tenant prefix",
    ),
  /** @param {Api.Mirror} it */
  mirror: (it) =>
    at(`The mirror ${it.name}`, path`/mirrors/${it.name}`, it, "role disks every_seconds"),
};

/**
 * @param {string} key
 * @returns {string}
 */
function labelOf(key) {
  return LABELS[key] ?? keyWords(key);
}

/**
 * @param {string} key whose end names the unit
 * @param {any} value
 * @returns {string}
 */
function textOf(key, value) {
  if (typeof value === "boolean") return value ? "Yes" : "No";
  if (value == null || value.length === 0) return "None";
  if (Array.isArray(value)) return value.map((item) => textOf(key, item)).join("; ");
  if (typeof value === "object") {
    const given = Object.entries(value).filter(([, part]) => part && part.length !== 0);
    const part = (/** @type {[string, unknown]} */ [name, one]) =>
      labelOf(name).toLowerCase() + (one === true ? "" : ` ${textOf(name, one)}`);
    return given.map(part).join(", ") || "None";
  }
  if (key.endsWith("_bytes")) return bytes(value);
  if (key.endsWith("bytes_per_second") || key === "bandwidth") return throughput(value);
  if (/_(seconds|ms)$/.test(key)) return period(key.endsWith("_ms") ? value / 1000 : value);
  return key.endsWith("_at") ? absoluteTime(value) : printable(String(value));
}

/**
 * The texts of an object's fields. Each field of a nested object is one of its own.
 * @param {Tagged} object
 * @param {string} keys
 */
function fields(object, keys) {
  /** @type {[string, unknown][]} */
  const entries = keys.split(" ").flatMap((key) => {
    const value = key.split(".").reduce((holder, part) => holder?.[part], object);
    const isNested = value && typeof value === "object" && !Array.isArray(value);
    return isNested ? Object.entries(value) : [[key.replace(".", "_"), value]];
  });
  return new Map(entries.map(([key, value]) => [key, textOf(key, value)]));
}

/** A change was refused, because its object is not as its dialog shows it. */
export class Conflict extends ApiError {
  /**
   * @param {Seen} what
   * @param {Tagged | null} now
   */
  constructor({ label, was, keys }, now) {
    const isOther = Boolean(was && now && was.id !== now.id);
    let cause = `${label} was changed by somebody else after this was opened.`;
    if (!now) cause = `${label} does not exist any more.`;
    else if (!was) cause = `${label} exists already.`;
    else if (isOther) cause = `${label} is not the one that was shown: another has its name now.`;
    super(412, "changed", `${cause} Nothing was changed.`);
    this.was = was;
    this.now = now;
    /** Whether `now` is a later state of `was`. */
    this.isNewer = Boolean(was && now && !isOther);
    const before = fields(was ?? {}, keys);
    const after = now ? fields(now, keys) : new Map();
    const shown = [...new Set([...after.keys(), ...(was && now ? before.keys() : [])])]
      .filter((key) => isOther || !was || !CONTENTS.includes(key))
      .map((key) => [key, after.get(key) ?? "None", before.get(key) ?? "None"])
      .filter(([, text, former]) => text !== former);
    /** The label, the present text and the former text of each field that differs. */
    this.differences = shown.map(([key, text, former]) => [labelOf(key), text, was ? former : ""]);
  }
}

/**
 * As `exchange`, if the object is still as it was seen. It rejects with a `Conflict` otherwise.
 * @param {Seen} what
 * @param {Method} method
 * @param {string} target
 * @param {object} [body]
 */
export async function exchangeIf(what, method, target, body) {
  /** @type {Record<string, string>} */
  const condition = what.was ? {} : { "If-None-Match": "*" };
  // A node of an earlier release, behind the same load balancer, gives no tag.
  if (what.was?.etag) condition["If-Match"] = what.was.etag;
  try {
    return await exchange(method, target, body, undefined, condition);
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 412) throw error;
    throw new Conflict(what, await what.read().catch(() => Promise.reject(error)));
  }
}

/**
 * As `send`, on the terms of `exchangeIf`.
 * @param {Seen} what
 * @param {Method} method
 * @param {string} target
 * @param {object} [body]
 */
export async function sendIf(what, method, target, body) {
  const answer = await exchangeIf(what, method, target, body);
  if (answer.warnings.length > 0) warnings.set(answer.warnings);
  return answer.json;
}
