// The progress of the cluster's own background work: rebuilding, draining and rebalancing.

import { bytes, duration, throughput } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Meter } from "./layout.js";

/** @import * as Api from "hedgerow-api" */

/** @type {Record<Api.ActivityKind, string>} */
const TITLES = {
  rebuild: "Rebuilding copies",
  drain: "Draining nodes",
  policy: "Applying new policies",
  rebalance: "Rebalancing",
};

/** @param {Api.Progress} progress */
export function activity({ kind, done_percent: percent, seconds_left: left, ...progress }) {
  const pace =
    left != null && ` · ${throughput(progress.bytes_per_second)} · about ${duration(left)}`;
  return html`<div key=${kind} class="stack tight">
    <div class="spread">
      <strong>${TITLES[kind]}</strong><span class="nowrap">${percent} %</span>
    </div>
    <${Meter} role="progressbar" label=${TITLES[kind]} tone="info" percent=${percent} />
    <span class="muted small">${bytes(progress.left_bytes)} left${pace}</span>
  </div>`;
}
