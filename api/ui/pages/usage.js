// What each tenant has used in a month or on a day. A tenant sees its own.

import { SelectField } from "../components/fields.js";
import { Badge, Button, Card, Notice, Page } from "../components/layout.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { toast } from "../components/toasts.js";
import { request, withQuery } from "../lib/api.js";
import { useFilter } from "../lib/filter.js";
import { absoluteTime, bytes, count, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { saveFile } from "../lib/save.js";
import { session } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Column } from "../components/table.js" */

/** The cluster keeps so many, beside the present one. */
const MONTHS_KEPT = 13;
const GAPS_SHOWN = 5;
const DOWNLOAD_LIMIT_MS = 120_000;

/** The present month and the kept ones, in UTC, each as its value and its label. */
function months() {
  const now = new Date();
  const style = new Intl.DateTimeFormat("en", { year: "numeric", month: "long", timeZone: "UTC" });
  return Array.from({ length: MONTHS_KEPT + 1 }, (_, back) => {
    const first = new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - back));
    return [first.toISOString().slice(0, "2027-01".length), style.format(first)];
  });
}

/** @param {Api.RequestCounts} requests */
function requestCell(requests) {
  const kinds = Object.entries(requests).filter(([, number]) => number > 0);
  return twoLines(
    count(kinds.reduce((sum, [, number]) => sum + number, 0)),
    kinds.map(([kind, number]) => `${count(number)} ${kind}`).join(", "),
  );
}

/** @type {Column<{ total: Api.UsageFigures }>[]} */
const FIGURES = [
  ...Object.entries({
    Provisioned: /** @type {const} */ ("provisioned_byte_hours"),
    Stored: /** @type {const} */ ("stored_byte_hours"),
    Snapshots: /** @type {const} */ ("snapshot_byte_hours"),
    Trash: /** @type {const} */ ("trash_byte_hours"),
  }).map(([title, key]) => ({
    title,
    kind: /** @type {const} */ ("number"),
    cell: (/** @type {{ total: Api.UsageFigures }} */ { total }) => `${bytes(total[key])}·h`,
  })),
  { title: "Read", kind: "number", cell: ({ total }) => bytes(total.read_bytes) },
  { title: "Written", kind: "number", cell: ({ total }) => bytes(total.written_bytes) },
  { title: "Requests", kind: "wide", cell: ({ total }) => requestCell(total.requests) },
];

/** @param {Api.Usage} usage */
function gapNotice({ gaps }) {
  const more = gaps.length - GAPS_SHOWN;
  return (
    gaps.length > 0 &&
    html`<${Notice} tone="warn">
      <p>More may have been used than was counted.</p>
      <ul class="findings small">
        ${gaps.slice(0, GAPS_SHOWN).map(({ text }) => html`<li>${sentence(text)}</li>`)}
        ${more > 0 && html`<li>And ${count(more)} more.</li>`}
      </ul>
    <//>`
  );
}

/** @param {Api.Usage} usage */
function progress({ is_final: isFinal, storage_counted_until: stored, ...usage }) {
  if (isFinal) return "The month has ended, and these figures are final.";
  const storage = stored ? `, and storage until ${absoluteTime(stored)}` : "";
  return `Traffic is counted until ${absoluteTime(usage.traffic_counted_until)}${storage}.`;
}

/** @param {Api.TenantUsage} tenant */
function deletedBadge({ deleted }) {
  return deleted && html` <${Badge}>Deleted<//>`;
}

/** @param {Api.Usage} usage */
function tenantTable({ tenants, period }) {
  const name = (/** @type {Api.TenantUsage} */ tenant) => html`
    <a href=${withQuery(link("usage"), { month: period, tenant: tenant.name })}>${tenant.name}</a>
    ${deletedBadge(tenant)}
  `;
  const columns = [{ title: "Tenant", cell: name }, ...FIGURES];
  return html`<${Card}>${table("Usage of tenants", tenants, ({ id }) => id, columns)}<//>`;
}

/** @param {Api.TenantUsage} tenant */
function dayTable(tenant) {
  const rows = [{ day: "All days", total: tenant.total }, ...tenant.days.toReversed()];
  const day = (/** @type {Api.DayUsage} */ row) => html`<span class="nowrap">${row.day}</span>`;
  const columns = [{ title: "Day", cell: day }, ...FIGURES];
  return html`<${Card} key=${tenant.id} title=${tenant.name} actions=${deletedBadge(tenant)}>
    ${table(`Usage of ${tenant.name}`, rows, (row) => row.day, columns)}
  <//>`;
}

/**
 * @param {string} period
 * @param {string | undefined} tenant
 */
async function download(period, tenant) {
  const target = withQuery("/usage.csv", { period, tenant, by_day: tenant && "true" });
  try {
    const signal = AbortSignal.timeout(DOWNLOAD_LIMIT_MS);
    const response = await request("GET", target, undefined, signal);
    saveFile(`usage-${tenant ? `${tenant}-` : ""}${period}.csv`, await response.blob());
  } catch (error) {
    toast(/** @type {Error} */ (error).message, "bad");
  }
}

export function Usage() {
  const [month, chosen, options] = [useFilter("month"), useFilter("tenant"), months()];
  const own = session.value.identity?.tenant;
  const [period, tenant] = [month.applied || options[0][0], own ?? (chosen.applied || undefined)];
  const usage = useResource(withQuery("/usage", { period, tenant }), SLOW_POLL_MS);
  const show = (/** @type {Api.Usage} */ data) =>
    data.tenants.length === 0
      ? html`<${Card}><${Empty} icon="clock" title="No tenants">
          Usage is counted for what tenants own.
        <//><//>`
      : html`${gapNotice(data)}
          ${tenant ? data.tenants.map(dayTable) : tenantTable(data)}
          <p class="muted small">${progress(data)}</p>`;
  const actions = html`<${Button} icon="drain" onClick=${() => download(period, tenant)}>
    Download CSV
  <//>`;
  const parent = tenant
    ? { href: link("usage"), label: "Usage of all tenants" }
    : { href: link("tenants"), label: "Tenants" };
  return html`<${Page} title="Usage" actions=${actions}
    parent=${own ? undefined : parent}
    summary="Storage is in byte-hours: 1 GiB for one day is 24 GiB·h. Days are in UTC.">
    <div class="periods">
      <${SelectField} label="Month" options=${options} value=${month.field.value || period}
        onValue=${month.field.onValue} />
    </div>
    <${Loaded} resource=${usage}>${show}<//>
  <//>`;
}
