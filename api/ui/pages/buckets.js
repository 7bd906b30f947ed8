// The list of buckets.

import { openDialog } from "../components/dialog.js";
import { Select } from "../components/fields.js";
import { Ago, Badge, Button, Card, Page, statusBadge } from "../components/layout.js";
import { useOrder } from "../components/order.js";
import { useList, usePages } from "../components/pager.js";
import { protectedBadge } from "../components/protected.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { CreateBucket } from "../dialogs/bucket.js";
import { useFilter } from "../lib/filter.js";
import { UNKNOWN, bytes, count } from "../lib/format.js";
import { html } from "../lib/html.js";
import { HEALTH, copiesSummary, policyName } from "../lib/labels.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Pages } from "../components/pager.js" */

/**
 * @param {Api.ListedBucket[]} buckets
 * @param {boolean} hasTenants
 */
function bucketTable(buckets, hasTenants) {
  const name = (/** @type {Api.ListedBucket} */ bucket) =>
    twoLines(
      html`<div class="row">
        <a href=${link("buckets", bucket.name)}>${bucket.name}</a>
        ${bucket.read_only && html`<${Badge} icon="lock">Read-only<//>`}
        ${protectedBadge(bucket)}
      </div>`,
      bucket.description || bucket.container,
    );
  return table("Buckets", buckets, ({ id }) => id, [
    { title: "Name", cell: name },
    { title: "Health", cell: ({ health }) => (health ? statusBadge(HEALTH[health]) : UNKNOWN) },
    { title: "Objects", cell: (bucket) => count(bucket.objects) },
    { title: "Size", cell: (bucket) => bytes(bucket.bytes) },
    {
      title: "Policy",
      kind: "minor",
      cell: (bucket) =>
        twoLines(policyName(bucket), copiesSummary(bucket.policy, bucket.erasure)),
    },
    hasTenants && { title: "Tenant", kind: "minor", cell: ({ tenant }) => tenant ?? UNKNOWN },
    { title: "Created", kind: "minor", cell: (one) => html`<${Ago} time=${one.created_at} />` },
  ]);
}

export function Buckets() {
  const [tenant, { query, controls }] = [useFilter("tenant"), useOrder()];
  // Only a sorted list has the buckets' health.
  const filter = { tenant: tenant.applied, ...query, sort: query.sort || "name" };
  /** @type {Pages<Api.ListedBucket>} */
  const buckets = usePages("/buckets", filter);
  /** @type {Api.Tenant[]} */
  const tenants = useList(may("view") && "/tenants").data?.items ?? [];
  const add =
    may("provision") &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(CreateBucket, {})}>
      Add bucket
    <//>`;
  const empty =
    filter.tenant || filter.health
      ? html`<${Empty} icon="search" title="No bucket matches" />`
      : html`<${Empty} icon="bucket" title="No buckets yet" action=${add}>
          A bucket holds objects, and has a policy, snapshots and clones like a disk.
        <//>`;
  const { items = [] } = buckets.data ?? {};
  return html`<${Page} title="Buckets" summary="Objects, served over S3 and Swift." actions=${add}>
    <${Card}>
      <div class="toolbar">
        ${
          tenants.length > 0 &&
          html`<${Select} aria-label="Tenant" ...${tenant.field}
            options=${[["", "All tenants"], ...tenants.map(({ name }) => [name, name])]} />`
        }
        ${controls}
      </div>
      <${Loaded} resource=${buckets}>
        ${() => (items.length > 0 ? bucketTable(items, tenants.length > 0) : empty)}
      <//>
      ${buckets.pager}
    <//>
  <//>`;
}
