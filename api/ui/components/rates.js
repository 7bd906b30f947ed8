// The live charts of IOPS, throughput and latency, of the cluster or of one disk.

import { path } from "../lib/api.js";
import * as format from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { Chart } from "./chart.js";
import { Card, Notice } from "./layout.js";
import { Loaded } from "./states.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

/** More would leave less than a pixel for each second. */
const HISTORY_SECONDS = 180;
const RATES_POLL_MS = 2000;
const BUSIEST_DISKS = 5;

/**
 * @param {string} [disk]
 * @returns {Resource<Api.Rates>}
 */
export function useRates(disk) {
  const base = disk === undefined ? `/rates?limit=${BUSIEST_DISKS}&` : path`/disks/${disk}/rates?`;
  return useResource(`${base}history_seconds=${HISTORY_SECONDS}`, RATES_POLL_MS);
}

/** @param {{ rates: Resource<Api.Rates> }} props */
export function RateCharts({ rates }) {
  const loaded = html`<${Loaded} resource=${rates}>${charts}<//>`;
  return rates.data ? loaded : html`<${Card} title="Performance">${loaded}<//>`;
}

/** @param {Api.Rates} rates */
function charts({ history, total, silent_nodes: silent, disk_metrics_off: isPartial }) {
  const start = Date.parse(history.start) / 1000;
  const times = history.read.iops.map((_, index) => start + index + 1);
  const series = (/** @type {keyof Api.OperationSeries} */ figure) => [
    { label: "Read", values: history.read[figure], current: total.read[figure] },
    { label: "Write", values: history.write[figure], current: total.write[figure] },
  ];
  return html`
    <div class="columns charts">
      <${Chart} title="IOPS" times=${times} series=${series("iops")} format=${format.rate}
        floor=${10} />
      <${Chart} title="Throughput" times=${times} series=${series("bytes_per_second")}
        format=${format.throughput} floor=${2 ** 20} binary />
      <${Chart} title="Latency, 99th percentile" times=${times}
        series=${series("latency_p99_seconds")} format=${format.latency} floor=${0.001} />
    </div>
    ${
      silent.length > 0 &&
      html`<p class="muted small">
      These figures lack the I/O of proxies that did not answer: ${silent.join(", ")}.
    </p>`
    }
    ${isPartial && html`<${Notice} tone="info">A proxy is set not to measure single disks.<//>`}
  `;
}
