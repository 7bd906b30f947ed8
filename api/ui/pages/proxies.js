// The proxies, through which hosts reach their disks, with their live rates.

import { Card, Page, statusBadge } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { latency, rate, throughput } from "../lib/format.js";
import { html } from "../lib/html.js";
import { NODE_STATES } from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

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
  <//>`;
}
