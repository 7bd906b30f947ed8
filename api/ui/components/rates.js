// The charts of IOPS, throughput and latency, of the cluster or of one disk: live, or of the past.

import { path, withQuery } from "../lib/api.js";
import { useFilter } from "../lib/filter.js";
import * as format from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { Chart } from "./chart.js";
import { Segments } from "./fields.js";
import { Card, Notice } from "./layout.js";
import { Loaded } from "./states.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

/** More would leave less than a pixel for each second. */
const HISTORY_SECONDS = 180;
const RATES_POLL_MS = 2000;
const BUSIEST_DISKS = 5;
const PERIODS = Object.entries({ "": "Live", hour: "Hour", day: "Day", month: "Month" });

/**
 * @param {string} [disk]
 * @returns {Resource<Api.Rates>}
 */
export function useRates(disk) {
  const base = disk === undefined ? `/rates?limit=${BUSIEST_DISKS}&` : path`/disks/${disk}/rates?`;
  return useResource(`${base}history_seconds=${HISTORY_SECONDS}`, RATES_POLL_MS);
}

/** @param {{ rates: Resource<Api.Rates>, disk?: string }} props */
export function RateCharts({ rates, disk }) {
  const { applied: period, field } = useFilter("period");
  const target = period ? withQuery("/history", { period, disk }) : null;
  const history = useResource(target, SLOW_POLL_MS);
  const [resource, draw] = period ? [history, pastCharts] : [rates, liveCharts];
  const loaded = html`<${Loaded} key=${Boolean(period)} resource=${resource}>${draw}<//>`;
  return html`
    <div class="periods">
      <${Segments} label="Period" hideLabel options=${PERIODS} ...${field} />
    </div>
    ${resource.data ? loaded : html`<${Card} title="Performance">${loaded}<//>`}
  `;
}

/**
 * @param {number[]} times
 * @param {(figure: keyof Api.HistorySeries) => import("./chart.js").Series[]} series
 * @param {string[]} [captions] of the rates, and of the latency
 */
function charts(times, series, captions = []) {
  return html`<div class="columns charts">
    <${Chart} title="IOPS" times=${times} series=${series("iops")} format=${format.rate}
      floor=${10} caption=${captions[0]} />
    <${Chart} title="Throughput" times=${times} series=${series("bytes_per_second")}
      format=${format.throughput} floor=${2 ** 20} binary caption=${captions[0]} />
    <${Chart} title="Latency, 99th percentile" times=${times} caption=${captions[1]}
      series=${series("latency_p99_seconds")} format=${format.latency} floor=${0.001} />
  </div>`;
}

/** @param {Api.History} history */
function pastCharts({ start, step_seconds: step, read, write, used_bytes: used }) {
  const times = read.iops.map((_, index) => Date.parse(start) / 1000 + index * step);
  const line = (/** @type {string} */ label, /** @type {(number | null)[]} */ values) => {
    const known = values.filter((value) => value !== null);
    return { label, values, current: known.length > 0 ? Math.max(...known) : null };
  };
  const series = (/** @type {keyof Api.HistorySeries} */ figure) => [
    line("Read", read[figure]),
    line("Write", write[figure]),
  ];
  const latest = used.findLast((value) => value !== null);
  return html`
    ${charts(times, series, ["Peak", "Worst"])}
    ${
      latest !== undefined &&
      html`<${Chart} title="Raw space" times=${times} format=${format.bytes} floor=${2 ** 30} binary
        series=${[{ label: "Live data", values: used, current: latest }]} caption="Latest" />`
    }
    ${
      read.iops.every((value) => value === null) &&
      html`<p class="muted small">Nothing is recorded yet. The cluster adds to it every minute.</p>`
    }
  `;
}

/** @param {Api.Rates} rates */
function liveCharts({ history, total, silent_nodes: silent, disk_metrics_off: isPartial }) {
  const start = Date.parse(history.start) / 1000;
  const times = history.read.iops.map((_, index) => start + index + 1);
  const series = (/** @type {keyof Api.HistorySeries} */ figure) => [
    { label: "Read", values: history.read[figure], current: total.read[figure] },
    { label: "Write", values: history.write[figure], current: total.write[figure] },
  ];
  return html`
    ${charts(times, series)}
    ${
      silent.length > 0 &&
      html`<p class="muted small">
      These figures lack the I/O of proxies that did not answer: ${silent.join(", ")}.
    </p>`
    }
    ${isPartial && html`<${Notice} tone="info">A proxy is set not to measure single disks.<//>`}
  `;
}
