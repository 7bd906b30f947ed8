// A time chart of a few series. Its legend shows their current values, or those under the pointer.

import { useEffect, useRef, useState } from "../vendor/preact-hooks.js";
import uPlot from "../vendor/uplot.js";
import { html } from "../lib/html.js";
import { useStore } from "../lib/store.js";
import { appearance } from "../lib/theme.js";

/** @import { Figure } from "../lib/format.js" */
/** @typedef {{ label: string, values: (number | null)[], current: Figure }} Series */

/**
 * @typedef {object} ChartProps
 * @property {string} title
 * @property {number[]} times in seconds since 1970
 * @property {Series[]} series
 * @property {(value: Figure) => string} format
 * @property {number} floor the lowest top of the axis, so that noise does not look like load
 * @property {boolean} [binary] whether the axis is divided in powers of two
 * @property {string} [caption] what the legend shows while the pointer is elsewhere
 */

const DAY = 86_400;
const TIME_STEPS = [60, 120, 300, 900, 1800, 10_800, 21_600, 43_200, 3 * DAY, 7 * DAY, 14 * DAY];
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, exponent) => 2 ** exponent);

/**
 * A CSS colour as a canvas needs it, without variables.
 * @param {HTMLElement} element
 * @param {string} value
 */
function resolve(element, value) {
  element.style.color = value;
  const { color } = getComputedStyle(element);
  element.style.color = "";
  return color;
}

/**
 * The values between two gaps, which a line would not show.
 * @param {uPlot} plot
 * @param {number} series
 */
function isolatedPoints({ data }, series) {
  const has = (/** @type {number} */ index) => data[series]?.[index] != null;
  return [...data[0].keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

/** @param {number} seconds */
function clock(seconds) {
  return new Date(seconds * 1000).toTimeString().slice(0, 8);
}

/** @param {number} seconds */
function day(seconds) {
  return new Date(seconds * 1000).toLocaleDateString("en", { month: "short", day: "numeric" });
}

/**
 * @param {HTMLElement} element
 * @param {ChartProps} props
 * @returns {uPlot.Options}
 */
function optionsFor(element, { series, format, floor, binary }) {
  const axis = {
    stroke: resolve(element, "var(--text-muted)"),
    font: `11px ${getComputedStyle(element).fontFamily}`,
    ticks: { show: false },
    grid: { stroke: resolve(element, "var(--border)"), width: 1 },
  };
  const line = (/** @type {Series} */ _, /** @type {number} */ index) => ({
    stroke: resolve(element, `var(--chart-${index + 1})`),
    fill: resolve(element, `color-mix(in srgb, var(--chart-${index + 1}) 12%, transparent)`),
    width: 1.5,
    points: { show: false, size: 4, filter: isolatedPoints },
  });
  /** @type {uPlot.Axis} */
  const timeAxis = {
    grid: { show: false },
    size: 22,
    incrs: TIME_STEPS,
    values: (_, ticks, __, ___, step) =>
      ticks.map((tick) => (step < DAY ? clock(tick).slice(0, 5) : day(tick))),
  };
  /** @type {uPlot.Axis} */
  const valueAxis = {
    space: 26,
    size: binary ? 68 : 46,
    ...(binary && { incrs: POWERS_OF_TWO }),
    values: (_, ticks) => ticks.map((tick) => (tick === 0 ? "0" : format(tick))),
  };
  return {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [8, 14, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_, __, highest) => [0, Math.max((highest ?? 0) * 1.1, floor)] } },
    series: [{}, ...series.map(line)],
    axes: [
      { ...axis, ...timeAxis },
      { ...axis, ...valueAxis },
    ],
  };
}

/** @param {ChartProps} props */
export function Chart(props) {
  const { title, times, series, format, caption } = props;
  const moment = (/** @type {number} */ time) =>
    caption ? `${day(time)}, ${clock(time).slice(0, 5)}` : clock(time);
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  const theme = useStore(appearance);
  useEffect(() => {
    const parent = /** @type {HTMLElement} */ (element.current);
    /** @type {uPlot.Hooks.Arrays} */
    const hooks = { setCursor: [({ cursor }) => setPointed(cursor.idx ?? null)] };
    const own = (plot.current = new uPlot({ ...optionsFor(parent, props), hooks }, [[]], parent));
    const resizes = new ResizeObserver(() =>
      own.setSize({ width: parent.clientWidth, height: parent.clientHeight }),
    );
    resizes.observe(parent);
    return () => {
      resizes.disconnect();
      own.destroy();
    };
  }, [theme]);
  useEffect(() => {
    plot.current?.setData([times, ...series.map(({ values }) => values)]);
  }, [theme, times, series]);
  return html`<section class="card chart" aria-label=${title}>
    <div class="spread">
      <h2>${title}</h2>
      <span class="muted small">
        ${pointed === null ? (caption ?? "Live") : moment(times[pointed])}
      </span>
    </div>
    <dl class="chart-legend">
      ${series.map(
        ({ label, values, current }, index) => html`<div class="series-${index + 1}">
          <dt><i class="dot" />${label}</dt>
          <dd>${format(pointed === null ? current : values[pointed])}</dd>
        </div>`,
      )}
    </dl>
    <div class="chart-plot" ref=${element} aria-hidden="true" />
  </section>`;
}
