// The list of buckets.

import { openDialog } from "../components/dialog.js";
import { Select } from "../components/fields.js";
import { Ago, Badge, Button, Card, Page } from "../components/layout.js";
import { useList, usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { CreateBucket } from "../dialogs/bucket.js";
import { useFilter } from "../lib/filter.js";
import { UNKNOWN, bytes, count } from "../lib/format.js";
import { html } from "../lib/html.js";
import { copiesSummary } from "../lib/labels.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Pages } from "../components/pager.js" */

/**
 * @param {Api.Bucket[]} buckets
 * @param {boolean} hasTenants
 */
function bucketTable(buckets, hasTenants) {
  const name = (/** @type {Api.Bucket} */ bucket) =>
    twoLines(
      html`<div class="row">
        <a href=${link("buckets", bucket.name)}>${bucket.name}</a>
        ${bucket.read_only && html`<${Badge} icon="lock">Read-only<//>`}
      </div>`,
      bucket.description || bucket.container,
    );
  return table("Buckets", buckets, ({ id }) => id, [
    { title: "Name", cell: name },
    { title: "Objects", cell: (bucket) => count(bucket.objects) },
    { title: "Size", cell: (bucket) => bytes(bucket.bytes) },
    {
      title: "Policy",
      kind: "minor",
      cell: (bucket) => twoLines(bucket.class ?? "Custom", copiesSummary(bucket.policy)),
    },
    hasTenants && { title: "Tenant", kind: "minor", cell: ({ tenant }) => tenant ?? UNKNOWN },
    { title: "Created", kind: "minor", cell: (one) => html`<${Ago} time=${one.created_at} />` },
  ]);
}

export function Buckets() {
  const tenant = useFilter("tenant");
  /** @type {Pages<Api.Bucket>} */
  const buckets = usePages("/buckets", { tenant: tenant.applied });
  /** @type {Api.Tenant[]} */
  const tenants = useList(may("view") && "/tenants").data?.items ?? [];
  const add =
    may("provision") &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(CreateBucket, {})}>
      Add bucket
    <//>`;
  const empty = html`<${Empty} icon="bucket" title="No buckets yet" action=${add}>
    A bucket holds objects, and has a policy, snapshots and clones like a disk.
  <//>`;
  const { items = [] } = buckets.data ?? {};
  return html`<${Page} title="Buckets" summary="Objects, served over S3 and Swift." actions=${add}>
    <${Card}>
      ${
        tenants.length > 0 &&
        html`<div class="toolbar">
          <${Select} aria-label="Tenant" ...${tenant.field}
            options=${[["", "All tenants"], ...tenants.map(({ name }) => [name, name])]} />
        </div>`
      }
      <${Loaded} resource=${buckets}>
        ${() => (items.length > 0 ? bucketTable(items, tenants.length > 0) : empty)}
      <//>
      ${buckets.pager}
    <//>
  <//>`;
}
