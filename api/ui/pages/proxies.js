// The proxies, through which hosts reach their disks, with their live rates and their pairs.

import { confirmAction } from "../components/dialog.js";
import { Button, Card, Page, statusBadge } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { path, send } from "../lib/api.js";
import { latency, rate, throughput } from "../lib/format.js";
import { html } from "../lib/html.js";
import { NODE_STATES } from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** @type {Record<Api.PairRole, (typeof NODE_STATES)["up"]>} */
const PAIR_ROLES = {
  active: { tone: "ok", label: "Active" },
  standby: { tone: "info", label: "Standby" },
  unready: { tone: "bad", label: "Not ready" },
  down: { tone: "bad", label: "Down" },
};

/** @param {Api.Pair} pair */
function members(pair) {
  return pair.members.map(
    ({ id, name, role, problem }) => html`<div class="row" key=${id}>
      <a href=${link("nodes", id)}>${name}</a>${statusBadge(PAIR_ROLES[role])}
      <span class="muted">${problem && withCommands(problem)}</span>
    </div>`,
  );
}

/** @param {Api.Pair} pair */
function failoverButton({ name, address, members }) {
  const active = members.find(({ role }) => role === "active");
  const standby = members.find(({ role }) => role === "standby");
  if (!active || !standby) return null;
  const ask = () =>
    confirmAction({
      title: `Fail ${name} over?`,
      action: "Fail over",
      text: `${address} moves from ${active.name} to ${standby.name}. Hosts pause and reconnect.`,
      onSubmit: () =>
        send("POST", path`/pairs/${active.id}/failover`).then(() => `${name} has failed over.`),
    });
  return html`<${Button} kind="small" label="Fail over ${name}" onClick=${ask}>Fail over<//>`;
}

function Pairs() {
  /** @type {Api.Pair[]} */
  const pairs = useResource("/pairs?limit=64").data?.items ?? [];
  if (pairs.length === 0) return null;
  return html`<${Card} title="Pairs" summary="Each shares a virtual IP address.">
    ${table("Pairs", pairs, ({ name }) => name, [
      { title: "Name", cell: ({ name, address }) => twoLines(name, address) },
      { title: "Proxies", cell: members },
      may("operate") && { title: "Actions", kind: "actions", cell: failoverButton },
    ])}
  <//>`;
}

export function Proxies() {
  const proxies = usePages("/proxies");
  /** @type {Api.Rates | undefined} */
  const rates = useResource("/rates?limit=1").data;
  const of = (/** @type {Api.Proxy} */ { id }) =>
    rates?.proxies.find((one) => one.id === id)?.rates.all;
  const name = (/** @type {Api.Proxy} */ proxy) =>
    twoLines(html`<a href=${link("nodes", proxy.id)}>${proxy.name}</a>`, proxy.address);
  const list = (/** @type {List<Api.Proxy>} */ { items }) =>
    items.length === 0
      ? html`<${Empty} icon="proxy" title="No proxies">
          Give a node the role <code>proxy</code>, so that hosts can reach their disks.
        <//>`
      : table("Proxies", items, ({ id }) => id, [
          { title: "Name", cell: name },
          { title: "State", cell: ({ state }) => statusBadge(NODE_STATES[state]) },
          { title: "Location", cell: (proxy) => twoLines(proxy.data_centre, proxy.rack) },
          { title: "Dedicated to", cell: ({ tenants }) => tenants.join(", ") || "Shared" },
          { title: "IOPS", kind: "number", cell: (proxy) => rate(of(proxy)?.iops) },
          {
            title: "Throughput",
            kind: "number",
            cell: (proxy) => throughput(of(proxy)?.bytes_per_second),
          },
          {
            title: "Latency p99",
            kind: "number",
            cell: (proxy) => latency(of(proxy)?.latency_p99_seconds),
          },
        ]);
  return html`<${Page} title="Proxies" summary="The nodes through which hosts reach their disks.">
    <${Card}><${Loaded} resource=${proxies}>${list}<//>${proxies.pager}<//>
    <${Pairs} />
  <//>`;
}
