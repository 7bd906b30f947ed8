// The page of one bucket: its totals, its objects, its configuration, and the actions on it.

import { codingFigures } from "../components/coding.js";
import { openDialog } from "../components/dialog.js";
import { Badge, Button, Card, Meter, Notice, Page, Stat } from "../components/layout.js";
import { protectedBadge } from "../components/protected.js";
import { Empty, Loaded } from "../components/states.js";
import { DeleteBucket, EditQuotas } from "../dialogs/bucket.js";
import { hasCode, path } from "../lib/api.js";
import { UNKNOWN, bytes, capitalise, count, plural, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { HEALTH, copiesSummary, isWritable, policyName, sourceFault } from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { link, route } from "../lib/router.js";
import { may } from "../lib/session.js";
import { useStore } from "../lib/store.js";
import { Objects } from "./bucket-objects.js";
import { Configuration, Endpoints, Notifications } from "./bucket-settings.js";
import { mirrorNotice } from "./mirrors.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const PARENT = { href: link("buckets"), label: "Buckets" };
const TABS = [
  { id: "", label: "Objects", content: Contents },
  { id: "configuration", label: "Configuration", content: Configuration },
  { id: "notifications", label: "Notifications", content: Notifications },
];

/** @param {{ item: string }} props */
export function Bucket({ item: name }) {
  /** @type {Resource<Api.BucketDetails>} */
  const resource = useResource(path`/buckets/${name}`);
  const bucket = resource.data;
  if (hasCode(resource.error, "not_found")) {
    return html`<${Page} title=${name} parent=${PARENT}>
      <${Card}><${Empty} icon="bucket" title="No such bucket">It may have been deleted.<//><//>
    <//>`;
  }
  if (!bucket) {
    return html`<${Page} title=${name} parent=${PARENT}>
      <${Card}><${Loaded} resource=${resource} /><//>
    <//>`;
  }
  const health = bucket.health && bucket.health !== "ok" && HEALTH[bucket.health];
  const badges = [
    health && html`<${Badge} tone=${health.tone}>${health.label}<//>`,
    bucket.tenant && html`<${Badge} icon="tenant">${bucket.tenant}<//>`,
    protectedBadge(bucket),
    bucket.object_lock && html`<${Badge} icon="lock">Object lock<//>`,
    bucket.read_only && html`<${Badge} icon="lock">Read-only<//>`,
  ];
  const { condition } = bucket;
  const tone = condition?.health === "critical" ? "bad" : "warn";
  return html`<${Page} title=${name} parent=${PARENT} summary=${bucket.description} badges=${badges}
    actions=${actions(bucket)}>
    ${condition && notice([tone, sentence(condition.message)])}
    ${bucket.faulty_sources.map(sourceFault).map(notice)}
    ${bucket.warnings.map((text) => notice(["warn", sentence(text)]))}
    ${bucket.object_lock && html`<${Notice} tone="info">${lockText(bucket.object_lock)}<//>`}
    ${bucket.mirror && mirrorNotice(bucket.mirror)}
    <${Loaded} resource=${resource}>${figures}<//>
    ${codingFigures(bucket.coding)}
    <${Tabs} bucket=${bucket} />
  <//>`;
}

/** @param {{ bucket: Api.BucketDetails }} props */
function Tabs({ bucket }) {
  const chosen = useStore(route).query.get("tab");
  const open = TABS.find(({ id }) => id === chosen) ?? TABS[0];
  const tab = (/** @type {typeof open} */ { id, label }) =>
    html`<a href=${link("buckets", bucket.name) + (id && `?tab=${id}`)}
      aria-current=${id === open.id ? "page" : undefined}>${label}</a>`;
  return html`
    <nav class="tabs" aria-label="Views of the bucket">${TABS.map(tab)}</nav>
    <${open.content} bucket=${bucket} />
  `;
}

/** @param {{ bucket: Api.BucketDetails }} props */
function Contents({ bucket }) {
  const { query } = useStore(route);
  const [prefix, versions] = ["prefix", "versions"].map((name) => query.get(name) ?? "");
  if (bucket.mirror?.standby) {
    return html`<${Card}>
      <${Empty} icon="bucket" tone="info" title="A standby does not show its objects">
        Promote its mirror, or look at the clone that a drill makes.
      <//>
    <//>`;
  }
  const objects = may("provision")
    ? html`<${Objects} key="${versions} ${prefix}" bucket=${bucket} prefix=${prefix}
        versions=${versions} />`
    : html`<${Card}><${Empty} icon="lock" title="Your role does not show objects" /><//>`;
  return html`${!prefix && html`<${Endpoints} bucket=${bucket} />`}${objects}`;
}

/** @param {Api.ObjectLock} lock */
function lockText({ default_mode: mode, default_days: days, default_years: years, protects }) {
  const length = days ? plural(days, "day") : plural(years ?? 0, "year");
  const rule = mode ? `New versions get ${mode} retention for ${length}.` : "No default retention.";
  return `${protects ? `Object lock protects ${protects}.` : "No version is locked."} ${rule}`;
}

/** @param {string[]} problem */
function notice([tone, text]) {
  return html`<${Notice} tone=${tone}>${text}<//>`;
}

/** @param {Api.BucketDetails} bucket */
function actions(bucket) {
  const disk = link("disks", bucket.name);
  return html`
    <a class="button" href="${disk}?tab=snapshots">
      Snapshots${bucket.snapshots > 0 && ` (${count(bucket.snapshots)})`}
    </a>
    <a class="button" href=${disk}>Its disk</a>
    ${
      may("provision") &&
      !bucket.mirror?.standby &&
      html`${
        isWritable(bucket) &&
        html`<${Button} icon="edit" disabled=${!bucket.versioning}
          onClick=${() => openDialog(EditQuotas, { bucket })}>Quotas<//>`
      }
      <${Button} icon="trash" kind="danger" onClick=${() => openDialog(DeleteBucket, { bucket })}>
        Delete
      <//>`
    }
  `;
}

/**
 * @param {string} label
 * @param {number} used
 * @param {number | null | undefined} quota
 */
function quotaMeter(label, used, quota) {
  return quota != null && html`<${Meter} label=${label} percent=${(used / quota) * 100} />`;
}

/** @param {Api.BucketDetails} bucket */
function figures({ quota_bytes: size, quota_objects: objects, versioning, ...bucket }) {
  const none = versioning ? "No quota" : "";
  return html`<div class="columns stats">
    <${Stat} label="Objects" value=${count(bucket.objects)}
      detail=${objects == null ? none : `Of a quota of ${count(objects)}`}>
      ${quotaMeter("Use of the quota of objects", bucket.objects, objects)}
    <//>
    <${Stat} label="Size" value=${bytes(bucket.bytes)}
      detail=${size == null ? none : `Of a quota of ${bytes(size)}`}>
      ${quotaMeter("Use of the quota", bucket.total_bytes, size)}
    <//>
    <${Stat} label="Versioning" value=${versioning ? capitalise(versioning) : UNKNOWN}
      detail="${bytes(bucket.total_bytes - bucket.bytes)} in old versions and parts" />
    <${Stat} label="Storage policy" value=${policyName(bucket)}
      detail=${copiesSummary(bucket.policy, bucket.erasure)} />
  </div>`;
}
