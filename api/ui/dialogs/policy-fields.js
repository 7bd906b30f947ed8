// The fields of a storage policy and of QoS limits, which disks, classes and tenants share.

import { Checkbox, Segments, SelectField, TextField } from "../components/fields.js";
import {
  QuantityField,
  RATE_UNITS,
  TIME_UNITS,
  quantity,
  valueOf,
} from "../components/quantity.js";
import { html } from "../lib/html.js";
import { CIPHERS, CODECS, DEFAULT_POLICY, RESIDENCES } from "../lib/labels.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @typedef {ReturnType<typeof policyValues>} PolicyValues */
/** @typedef {ReturnType<typeof qosValues>} QosValues */

const COPIES = ["1", "2", "3", "4", "5", "6"].map((copies) => [copies, copies]);
const BLOCK_SIZES = [
  ["512", "512 B"],
  ["4096", "4 KiB"],
  ["65536", "64 KiB"],
];
const PLACEMENTS = [
  ["agnostic", "Agnostic"],
  ["rack-aware", "Rack"],
  ["data-centre-aware", "Data centre"],
];

/** @type {Record<string, string>} */
export const COPIES_HINTS = {
  1: "One failed node loses the data.",
  2: "Writes need both copies, or a spare node.",
};

/** @type {Record<Api.PlacementRule, string>} */
const PLACEMENT_HINTS = {
  agnostic: "Copies go to any nodes, in different racks where that costs no capacity.",
  "rack-aware": "Copies are spread over racks.",
  "data-centre-aware": "Copies are spread over data centres.",
};

export const SCHEMES = ["Off", "2+1", "2+2", "4+2"].map((label) => [label.toLowerCase(), label]);

/** @type {Record<Api.ErasureSetting, string>} */
const SCHEME_HINTS = {
  off: "All data is stored as copies.",
  "2+1": "1.5 times the data; survives one loss. Needs 3 nodes, and 4 to heal.",
  "2+2": "Twice the data; survives two losses. Needs 4 nodes, and 5 to heal.",
  "4+2": "1.5 times the data; survives two losses. Needs 6 nodes, and 7 to heal.",
};

/** @param {Api.DiskDetails | Api.Class} [source] */
export function policyValues(source) {
  const { policy, qos, codec } = source ?? {};
  return {
    copies: String(policy?.replication_factor ?? DEFAULT_POLICY.replication_factor),
    placement: policy?.placement ?? DEFAULT_POLICY.placement,
    residence: policy?.residence ?? DEFAULT_POLICY.residence,
    compression: policy?.compression ?? DEFAULT_POLICY.compression,
    codec: codec ?? "snappy",
    deduplication: policy?.deduplication ?? DEFAULT_POLICY.deduplication,
    encryption: policy?.encryption ?? "none",
    clientCache: policy?.client_cache ?? DEFAULT_POLICY.client_cache,
    erasure: /** @type {Api.ErasureSetting} */ (source?.erasure ?? "off"),
    erasureAfter: quantity(source?.erasure_after_seconds ?? 3600, TIME_UNITS),
    blockSize: String(policy?.block_size ?? 512),
    ...qosValues(qos),
  };
}

/** @param {Api.Qos} [qos] */
export function qosValues(qos) {
  return {
    iops: String(qos?.max_iops ?? ""),
    bandwidth: quantity(qos?.max_bytes_per_second, RATE_UNITS),
  };
}

/** @param {PolicyValues} values */
export function policyOf({ copies, placement, residence, compression, blockSize, ...values }) {
  const size = /** @type {512 | 4096 | 65536} */ (Number(blockSize));
  const numbers = { replication_factor: Number(copies), block_size: size };
  const { deduplication, encryption, clientCache } = values;
  const codec = compression ? values.codec : null;
  const services = { compression, codec, deduplication, encryption, client_cache: clientCache };
  const delay = values.erasure === "off" ? null : valueOf(values.erasureAfter);
  const coding = { erasure: values.erasure, erasure_after_seconds: delay };
  return { ...numbers, placement, residence, ...services, ...coding };
}

/** @param {QosValues} values */
export function qosOf({ iops, bandwidth }) {
  return { max_iops: iops === "" ? null : Number(iops), max_bytes_per_second: valueOf(bandwidth) };
}

/**
 * @param {{ form: Form<PolicyValues>, fixedBlockSize?: boolean, exists?: boolean }} props
 *   `exists` fixes what a disk and its clones never change
 */
export function PolicyFields({ form: { values, bind }, fixedBlockSize, exists }) {
  const fixedHint = exists ? "Fixed when the disk was created." : "Cannot be changed later.";
  const residenceHint = values.residence === "auto" && "Data moves between flash and HDD by use.";
  const blockHint = values.blockSize !== "512" && "Not every initiator supports this size.";
  return html`
    <div class="columns fields">
      <${Segments} label="Replication factor" options=${COPIES} ...${bind("copies")}
        hint=${COPIES_HINTS[values.copies] ?? "Each copy is on a different node."} />
      <${Segments} label="Replication policy" options=${PLACEMENTS} ...${bind("placement")}
        hint=${PLACEMENT_HINTS[values.placement]} />
      <${Segments} label="Residence" options=${Object.entries(RESIDENCES)}
        hint=${residenceHint} ...${bind("residence")} />
      ${
        !fixedBlockSize &&
        html`<${Segments} label="Block size" options=${BLOCK_SIZES} hint=${blockHint}
        ...${bind("blockSize")} />`
      }
      <${SelectField} label="Encryption" options=${Object.entries(CIPHERS)} disabled=${exists}
        hint=${fixedHint} ...${bind("encryption")} />
      <${Segments} label="Erasure coding" options=${SCHEMES} hint=${SCHEME_HINTS[values.erasure]}
        ...${bind("erasure")} />
      ${
        values.erasure !== "off" &&
        html`<${QuantityField} label="Code after" required
        hint="Newer data stays as copies, except large objects." ...${bind("erasureAfter")} />`
      }
    </div>
    <div class="columns fields">
      <${Checkbox} label="Deduplicate" disabled=${exists} hint=${fixedHint}
        ...${bind("deduplication")} />
      <${Checkbox} label="Cache at the proxies" hint="On those that have a cache device."
        ...${bind("clientCache")} />
      <${Checkbox} label="Compress new writes" ...${bind("compression")} />
      ${
        values.compression &&
        html`<${Segments} label="Codec" options=${Object.entries(CODECS)}
        hint="zstd saves more space, and costs more CPU time." ...${bind("codec")} />`
      }
    </div>
  `;
}

/** @param {{ form: Form<QosValues> }} props */
export function QosFields({ form: { bind } }) {
  return html`<div class="columns fields">
    <${TextField} label="Maximum IOPS" inputmode="numeric" pattern="[0-9]{2,12}"
      title="A whole number, 10 or more" placeholder="Unlimited" ...${bind("iops")} />
    <${QuantityField} label="Maximum bandwidth" placeholder="Unlimited" ...${bind("bandwidth")} />
  </div>`;
}
