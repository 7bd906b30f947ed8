// The tab with a disk's parent, and the tree of the disks that share its data.

import { FormDialog, openDialog } from "../components/dialog.js";
import { Icon } from "../components/icon.js";
import { Badge, Button, Card, Meter, Notice } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { taskProgress } from "../components/tasks.js";
import { CloneDisk } from "../dialogs/clone.js";
import { path, withQuery } from "../lib/api.js";
import { bytes, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { policySummary } from "../lib/labels.js";
import { POLL_MS, SPACE_POLL_MS, useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";
import { parentLabel } from "../lib/snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */
/** @import { View } from "../lib/html.js" */

/** @param {{ disk: Api.DiskDetails, inherited?: number }} props */
function Flatten({ disk, inherited }) {
  const { name, policy } = disk;
  const start = async () => {
    const answer = await sendIf(seen.disk(disk), "POST", path`/disks/${name}/flatten`);
    return "progress" in answer ? `Flattening ${name}.` : `${name} has all its data.`;
  };
  const raw = inherited && `Takes up to ${bytes(inherited * policy.replication_factor)}, raw.`;
  return html`<${FormDialog} title="Flatten ${name}?" action="Flatten" note=${raw || null}
    onSubmit=${start}>
    <p>
      Copies what it inherits into the disk, under its own policy: ${policySummary(policy)}.
      ${" "}This runs in the background, and the disk may be in use.
    </p>
  <//>`;
}

/** @param {{ name: string }} props */
function Flattening({ name }) {
  const query = { kind: "flatten", target: name, state: "running" };
  const task = useResource(withQuery("/tasks", query)).data?.items[0];
  return html`<div class="stack tight">${task ? taskProgress(task) : "Flattening…"}</div>`;
}

/**
 * The card that says how much of a clone still has its parent's protection.
 * @param {{ disk: Api.DiskDetails, parent: Api.DiskParent }} props
 */
export function Parent({ disk, parent }) {
  const space = useResource(path`/disks/${disk.name}/space`, SPACE_POLL_MS);
  const inherited = space.data?.inherited_bytes;
  const share = (/** @type {Api.DiskSpace} */ { mapped_bytes: all }) => {
    if (inherited === 0) {
      return html`<p>
        All of its data is stored under its own policy.
        ${disk.flattening === "done" && " Its earlier snapshots may still need the parent."}
      </p>`;
    }
    return html`<div class="stack tight">
      <p>
        <strong>${inherited === all ? "All" : bytes(inherited)}</strong> of its ${bytes(all)}
        ${" "}still has the parent's protection: its number of copies and their placement.
      </p>
      <${Meter} label="Inherited data" tone="info" percent=${(inherited / all) * 100} />
    </div>`;
  };
  const flatten =
    may("provision") &&
    disk.flattening === "none" &&
    html`<${Button} kind="small" onClick=${() => openDialog(Flatten, { disk, inherited })}>
      Flatten
    <//>`;
  return html`<${Card} title="Clone of ${parentLabel(parent)}" actions=${flatten}>
    ${
      disk.flattening === "running"
        ? html`<${Flattening} name=${disk.name} />`
        : html`<${Loaded} resource=${space}>${share}<//>`
    }
  <//>`;
}

/**
 * @param {Api.FamilyDisk} disk
 * @param {Api.DiskDetails} current the page's disk; a bucket's family are buckets
 */
function member({ name, deleted, parent, ...disk }, current) {
  const [isCurrent, isBucket] = [disk.id === current.id, current.kind === "bucket"];
  const facts = [
    parent && `From ${parentLabel(parent)}`,
    deleted ? "Kept for its clones" : !isBucket && bytes(disk.size_bytes),
    disk.snapshots > 0 && plural(disk.snapshots, "snapshot"),
  ];
  // Another disk may have the name of a deleted one.
  const href = !deleted && !isCurrent && `${link("disks", name)}?tab=clones`;
  return html`<div class="member ${deleted ? "deleted" : ""}" aria-current=${isCurrent || null}>
    <${Icon} name=${deleted ? "trash" : isBucket ? "bucket" : "disk"} />
    <div class="grow">
      <div class="row">
        ${href ? html`<a href=${href}>${name}</a>` : html`<strong>${name}</strong>`}
        ${isCurrent && html`<${Badge}>This disk<//>`}
        ${deleted && html`<${Badge}>Deleted<//>`}
        ${disk.read_only && html`<${Badge} icon="lock">Read-only<//>`}
        ${disk.flattening === "running" && html`<${Badge} tone="info">Flattening<//>`}
        ${disk.flattening === "done" && html`<${Badge}>Flattened<//>`}
      </div>
      <div class="muted small">${facts.filter(Boolean).join(" · ")}</div>
    </div>
  </div>`;
}

/**
 * @param {Api.FamilyDisk[]} family
 * @param {Api.DiskDetails} current the page's disk
 */
function tree(family, current) {
  const listed = new Set(family.map(({ id }) => id));
  // A tenant is not shown the disks of other owners, so there may be several roots.
  const children = Map.groupBy(family, ({ parent }) =>
    parent && listed.has(parent.disk_id) ? parent.disk_id : null,
  );
  /** @type {(parent: number | null) => View} */
  const branch = (parent) =>
    children.has(parent) &&
    html`<ul>
      ${children.get(parent)?.map(
        (one) => html`<li key=${one.id}>${member(one, current)}${branch(one.id)}</li>`,
      )}
    </ul>`;
  return html`<div class="tree" role="group" aria-label="Tree of clones">${branch(null)}</div>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Clones({ disk }) {
  const family = useList(path`/disks/${disk.name}/family`, POLL_MS);
  const clone =
    may("provision") &&
    html`<${Button} kind="primary" icon="clone" onClick=${() => openDialog(CloneDisk, { disk })}>
      Clone this disk
    <//>`;
  const content = (/** @type {List<Api.FamilyDisk>} */ { items, next_cursor: more }) => {
    if (items.length <= 1 && !disk.parent) {
      return html`<${Empty} icon="clone" title="No clones" action=${clone}>
        A clone is a new disk that starts with this one's data, without copying it.
      <//>`;
    }
    const cut = html`<${Notice} tone="info">
      These are the oldest ${count(items.length)}. <code>hedgerow disk tree</code> lists all.
    <//>`;
    return [more && cut, tree(items, disk)];
  };
  return html`
    ${disk.parent && html`<${Parent} key=${disk.flattening} disk=${disk} parent=${disk.parent} />`}
    <${Card} title="Tree of clones" summary="These disks share data. Delete them in any order.">
      <${Loaded} resource=${family}>${content}<//>
    <//>
  `;
}
