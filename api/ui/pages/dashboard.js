// The dashboard: health, capacity, live charts, alerts and activity. A tenant sees its own share.

import { activity } from "../components/activities.js";
import { Icon } from "../components/icon.js";
import { Ago, Card, Meter, Notice, Page, Stat } from "../components/layout.js";
import { clusterCodingFigures } from "../components/coding.js";
import { withNodeName } from "../components/node-names.js";
import { outlookFigures } from "../components/outlook.js";
import { withCommands } from "../components/prose.js";
import { RateCharts, useRates } from "../components/rates.js";
import { savingsFigures } from "../components/savings.js";
import { Empty, Loaded } from "../components/states.js";
import { hasCode, path } from "../lib/api.js";
import { bytes, count, plural, rate, sentence, throughput } from "../lib/format.js";
import { ailingDisks, nodeHealth } from "../lib/health.js";
import { html } from "../lib/html.js";
import { HEALTH, qosSummary } from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { session } from "../lib/session.js";
import { alertList } from "./alerts.js";
import { addDiskButton } from "./disks.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** The lines of a list that fit a card; the list's own page has the rest. */
const LINES = 4;

const VERDICTS = {
  ok: "Every node answers, and all data has all of its copies.",
  degraded: "Hosts are served, but with less redundancy or little room.",
  critical: "Some reads or writes may fail or stall.",
};

/**
 * @param {string} section
 * @param {string} label
 */
function more(section, label) {
  return html`<a class="small" href=${link(section)}>${label}</a>`;
}

/** The cluster cannot report the loss of its own quorum, and its last status no longer holds. */
const NO_QUORUM = {
  health: /** @type {const} */ ("critical"),
  warnings: [
    "the cluster gives no status, because no majority of its metadata nodes answers",
    "start the nodes that are down; `hedgerow doctor` names them",
  ],
};

/** @param {Pick<Api.ClusterStatus, "health" | "warnings">} status */
function health({ health: verdict, warnings }) {
  const { tone, label } = HEALTH[verdict];
  const lines = (/** @type {string[]} */ list) =>
    html`<ul class="findings small">
      ${list.map((text) => html`<li>${withCommands(sentence(text))}</li>`)}
    </ul>`;
  return html`<section class="card health ${tone}" aria-label="Health">
    <span class="emblem"><${Icon} name=${tone} /></span>
    <div class="grow stack tight">
      <div><h2>${label}</h2><p class="muted">${VERDICTS[verdict]}</p></div>
      ${warnings.length > 0 && lines(warnings.slice(0, LINES))}
      ${
        warnings.length > LINES &&
        html`<details>
        <summary class="small">${warnings.length - LINES} more</summary>
        ${lines(warnings.slice(LINES))}
      </details>`
      }
    </div>
  </section>`;
}

/** @param {Api.ClusterStatus} status */
function diskHealth({ disk_health: disks }) {
  if (!disks) return "Health unknown";
  const ailing = ailingDisks(disks);
  if (ailing.length === 0) return disks.length > 0 && "All healthy";
  const { name } = ailing[0];
  // A disk that is kept only for its clones has no page, and a remark after its name.
  const first = name.includes(" ") ? name : html`<a href=${link("disks", name)}>${name}</a>`;
  return html`<span class="clamp">
    ${count(ailing.length)} not healthy: ${first}
    ${ailing.length > 1 && ", …"}
  </span>`;
}

/** @param {Api.ClusterStatus} status */
function figures(status) {
  const nodes = status.nodes.filter((node) => !node.replaced_by);
  const up = nodes.filter((node) => node.state !== "down").length;
  // The last copies of recent writes are on their way, and no fault.
  const inFlight = status.disk_health?.reduce((sum, disk) => sum + disk.in_flight_bytes, 0) ?? 0;
  const missing = Math.max(0, status.under_replicated_bytes - inFlight);
  const { used_bytes: used, available_bytes: available } = status;
  const of = (/** @type {string} */ part, /** @type {string} */ rest) =>
    html`${part} <span class="muted nowrap">${rest}</span>`;
  const mark = (/** @type {Api.Node} */ node) => {
    const { tone, label } = nodeHealth(node, status);
    return html`<i key=${node.id} class=${tone} title="${node.name}: ${label}" />`;
  };
  return html`<div class="columns stats">
    <${Stat} label="Raw capacity" value=${of(bytes(used), "used")}
      detail="${bytes(available)} free">
      <${Meter} label="Raw capacity used" percent=${status.used_percent ?? 0} />
    <//>
    <${Stat} label="Nodes" value=${of(count(up), `of ${count(nodes.length)} up`)}
      detail=${plural(new Set(nodes.map((node) => node.data_centre)).size, "data centre")}>
      <div class="marks">${nodes.map(mark)}</div>
    <//>
    <${Stat} label="Disks" value=${count(status.disks)} detail=${diskHealth(status)} />
    <${Stat} label="Under-replicated" value=${bytes(missing)}
      detail=${plural(status.damaged, "damaged copy", "damaged copies")} />
  </div>`;
}

/**
 * @param {(Api.DiskRates | Api.TenantRates)[]} busy the busiest first
 * @param {(name: string) => string} href
 */
function busiest(busy, href) {
  if (busy.length === 0) {
    return html`<${Empty} icon="pulse" title="All quiet">No host is reading or writing.<//>`;
  }
  const line = (/** @type {(typeof busy)[0]} */ { name, rates: { all } }) => html`<li key=${name}>
    <div class="grow stack tight">
      <div class="spread">
        <a class="ellipsis" href=${href(name)}>${name}</a>
        <span class="muted small nowrap">
          ${rate(all.iops)} IOPS · ${throughput(all.bytes_per_second)}
        </span>
      </div>
      <${Meter} label="Load of ${name}" tone="series-1"
        percent=${(all.iops / busy[0].rates.all.iops) * 100} />
    </div>
  </li>`;
  return html`<ul class="list">${busy.map(line)}</ul>`;
}

/** @param {Api.Rates} rates */
function busiestDisks({ disks }) {
  return busiest(disks, (name) => link("disks", name));
}

/** @param {Api.Rates} [rates] */
function busiestTenants(rates) {
  return (
    !!rates?.tenants.length &&
    html`<${Card} title="Busiest tenants" actions=${more("tenants", "All tenants")}>
      ${busiest(rates.tenants, (name) => link("disks") + path`?tenant=${name}`)}
    <//>`
  );
}

/** @param {{ running: Api.Progress[] }} props */
function Activity({ running }) {
  /** @type {List<Api.AuditEntry> | undefined} */
  const audit = useResource("/audit?limit=200").data;
  // The nodes' own routine work, such as scheduled backups, would crowd out everything else.
  const notable = audit?.items.filter((one) => one.actor !== "local" || one.outcome !== "done");
  const entries = notable?.slice(0, Math.max(0, LINES - 2 * running.length)) ?? [];
  const line = (/** @type {Api.AuditEntry} */ entry) => html`<li key=${entry.id}>
    <div class="grow">
      <code>${entry.action}</code> ${withNodeName(entry.target)}
      <div class="muted small">
        <${Ago} time=${entry.time} /> · ${withNodeName(entry.actor)}
        ${entry.outcome !== "done" && ` · ${entry.outcome}`}
      </div>
    </div>
  </li>`;
  return html`<${Card} title="Activity" actions=${more("tasks", "Tasks")}>
    ${running.map(activity)}
    ${entries.length > 0 && html`<ul class="list">${entries.map(line)}</ul>`}
    ${
      running.length + entries.length === 0 &&
      html`<${Empty} icon="task" title="No background work">No data needs to move.<//>`
    }
  <//>`;
}

function ClusterDashboard() {
  const [status, alerts, rates] = [
    useResource("/status"),
    useResource(`/alerts?limit=${LINES}`),
    useRates(),
  ];
  const overview = (/** @type {Api.ClusterStatus} */ data) => [
    health(data),
    outlookFigures(data),
    figures(data),
    clusterCodingFigures(data),
  ];
  if (hasCode(status.error, "unavailable")) {
    return html`<${Page} title="Dashboard">
      ${health(NO_QUORUM)}
      ${rates.data && html`<${RateCharts} rates=${rates} />`}
    <//>`;
  }
  if (!status.data) {
    return html`<${Page} title="Dashboard" actions=${addDiskButton()}>
      <${Card}><${Loaded} resource=${status} /><//>
      ${rates.data && status.error && html`<${RateCharts} rates=${rates} />`}
    <//>`;
  }
  const all = more("alerts", "All alerts");
  return html`<${Page} title="Dashboard" actions=${addDiskButton()}>
    <${Loaded} resource=${status}>${overview}<//>
    <${RateCharts} rates=${rates} />
    <div class="columns charts">
      <${Card} title="Alerts" actions=${all}><${Loaded} resource=${alerts}>${alertList}<//><//>
      <${Card} title="Busiest disks" actions=${more("disks", "All disks")}>
        <${Loaded} resource=${rates}>${busiestDisks}<//>
      <//>
      <${Activity} running=${status.data.activities} />
    </div>
    ${busiestTenants(rates.data)}
    ${savingsFigures(status.data.savings)}
  <//>`;
}

/** @param {Api.Tenant} tenant */
function tenantFigures({ disks, provisioned_bytes: used, quota_bytes: quota, ...tenant }) {
  if (tenant.suspended) {
    return html`<${Notice} tone="bad">
      This tenant is suspended. Its data is kept, but no client reaches it. Ask your provider.
    <//>`;
  }
  return html`<div class="columns stats">
    <${Stat} label="Disks" value=${count(disks)} />
    <${Stat} label="Provisioned" value=${bytes(used)}
      detail=${quota == null ? "No quota" : `Of a quota of ${bytes(quota)}`}>
      ${quota != null && html`<${Meter} label="Quota used" percent=${(used / quota) * 100} />`}
    <//>
    <${Stat} label="Speed limit" value=${qosSummary(tenant.qos)}
      detail="Over all its disks, shares and buckets" />
  </div>`;
}

function TenantLoad() {
  const rates = useRates();
  return html`
    <${RateCharts} rates=${rates} />
    <${Card} title="Busiest disks"><${Loaded} resource=${rates}>${busiestDisks}<//><//>
  `;
}

/** @param {{ name: string }} props */
function TenantDashboard({ name }) {
  const tenant = useResource(path`/tenants/${name}`);
  const isServed = tenant.data?.suspended === false;
  return html`<${Page} title="Dashboard" summary="Tenant ${name}"
    actions=${isServed && addDiskButton()}>
    <${Loaded} resource=${tenant}>${tenantFigures}<//>
    ${isServed && html`<${TenantLoad} />`}
  <//>`;
}

export function Dashboard() {
  const tenant = session.value.identity?.tenant;
  return tenant ? html`<${TenantDashboard} name=${tenant} />` : html`<${ClusterDashboard} />`;
}
