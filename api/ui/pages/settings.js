// The cluster's settings, its scrub, its feature level and its metadata shards.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Ago, Badge, Button, Card, Facts, Meter, Notice, Page } from "../components/layout.js";
import { Empty, Loaded } from "../components/states.js";
import { table } from "../components/table.js";
import {
  EditSettings,
  EndLockOverride,
  SetLockOverride,
  StartScrub,
  Upgrade,
  settingTexts,
} from "../dialogs/settings.js";
import { path, send } from "../lib/api.js";
import { bytes, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

function Healing() {
  /** @type {Resource<Api.ClusterSettings>} */
  const resource = useResource("/settings", SLOW_POLL_MS);
  const { data } = resource;
  const edit =
    data &&
    html`<${Button} icon="edit" onClick=${() => openDialog(EditSettings, { all: data })}>Edit<//>`;
  const facts = (/** @type {Api.ClusterSettings} */ { settings }) => {
    const { rebuild, fill, rate, rebalance, split, newDisks, trash, ...tiers } =
      settingTexts(settings);
    return html`<${Facts} rows=${[
      ["Rebuild a node after", rebuild],
      ["Rebuilds fill pools up to", fill],
      ["Rate on each node", rate],
      ["Rebalancing", rebalance],
      ["Split a shard after", split],
      ["Move to flash after", `${tiers.hot} in ${tiers.window}`],
      ["Move to HDD after", tiers.cold],
      ["Fill flash up to", tiers.flash],
      ["New disks and shares", newDisks],
      ["Keep the trash for", trash],
    ]} />`;
  };
  return html`<${Card} title="Background work" summary="How the cluster heals and spreads its data."
    actions=${may("administer") && edit}>
    <${Loaded} resource=${resource}>${facts}<//>
  <//>`;
}

function ObjectLock() {
  /** @type {Resource<Api.ClusterSettings>} */
  const resource = useResource("/settings", SLOW_POLL_MS);
  const all = resource.data;
  const chosen = all?.settings.lock_override;
  const actions = html`
    <${Button} onClick=${() => all && openDialog(SetLockOverride, { all, isOn: !chosen })}>
      ${chosen ? "Refuse overrides" : "Allow overrides"}
    <//>
    <${Button} onClick=${() => openDialog(EndLockOverride, {})}>Make locks absolute<//>`;
  const refusal = chosen === false ? "No, locks are absolute" : "No, until an admin allows it";
  const facts = () =>
    html`<${Facts} rows=${[["Operators can override locks", chosen ? "Yes" : refusal]]} />`;
  return html`<${Card} title="Object lock"
    summary="Whether an operator can delete or revert a bucket that has locked versions."
    actions=${may("administer") && resource.data && chosen !== false && actions}>
    <${Loaded} resource=${resource}>${facts}<//>
  <//>`;
}

/** @param {Api.Scrub} scrub */
function scrubResult(scrub) {
  const started = scrub.pools.flatMap((pool) => pool.started ?? []).sort()[0];
  if (!started) return html`<${Empty} icon="search" title="No scrub has been requested" />`;
  const skipped = scrub.pools.filter(({ state }) => state === "not_checked");
  const skippedMetadata = scrub.metadata.filter(
    ({ node, reason }) =>
      reason && !skipped.some((pool) => pool.node === node && pool.reason === reason),
  );
  const replicas = scrub.metadata.reduce((sum, node) => sum + node.replicas_checked, 0);
  const metadataBytes = scrub.metadata.reduce((sum, node) => sum + node.bytes_checked, 0);
  const lost = plural(scrub.unrepaired, "damaged copy", "damaged copies");
  return html`
    ${
      scrub.running &&
      html`<${Meter} role="progressbar" label="Scrub" tone="info"
      percent=${(scrub.blobs_checked / scrub.blobs_total) * 100} />`
    }
    ${scrub.unrepaired > 0 && html`<${Notice} tone="bad">${lost} could not be repaired.<//>`}
    <${Facts} rows=${[
      [scrub.running ? "Running, started" : "Last started", html`<${Ago} time=${started} />`],
      ["Checked", `${plural(scrub.blobs_checked, "blob")}, ${bytes(scrub.bytes_checked)}`],
      ["Metadata checked", `${plural(replicas, "replica")}, ${bytes(metadataBytes)}`],
      ["Damaged", count(scrub.damaged)],
      ["Repaired", count(scrub.repaired)],
      skipped.length > 0 && [
        "Not checked",
        skipped.map((pool) => html`<div>${pool.node}: ${pool.reason}</div>`),
      ],
      skippedMetadata.length > 0 && [
        "Metadata not checked",
        skippedMetadata.map(({ node, reason }) => html`<div>${node}: ${reason}</div>`),
      ],
    ]} />
  `;
}

function Scrub() {
  const start = html`<${Button} onClick=${() => openDialog(StartScrub, {})}>Start scrub<//>`;
  return html`<${Card} title="Scrub" summary="Checks every stored copy."
    actions=${may("operate") && start}>
    <${Loaded} resource=${useResource("/scrub")}>${scrubResult}<//>
  <//>`;
}

function FeatureLevel() {
  /** @type {Resource<Api.FeatureLevels>} */
  const resource = useResource("/upgrade", SLOW_POLL_MS);
  const { data } = resource;
  const action =
    data && data.feature_level < data.newest_level
      ? may("administer") &&
        html`<${Button} kind="primary" onClick=${() => openDialog(Upgrade, data)}>Upgrade<//>`
      : data && html`<${Badge} tone="ok">Up to date<//>`;
  const facts = (/** @type {Api.FeatureLevels} */ levels) =>
    html`<${Facts} rows=${[
      ["Feature level in use", levels.feature_level],
      ["Newest on a node", levels.newest_level],
      levels.waiting_for.length > 0 && ["Waiting for", levels.waiting_for.join(", ")],
    ]} />`;
  return html`<${Card} title="Upgrade" actions=${action}
    summary="Install the new version on every node, then raise the feature level.">
    <${Loaded} resource=${resource}>${facts}<//>
  <//>`;
}

/** @param {Api.ClusterStatus} status */
function shardTable({ shards, split }) {
  const splitButton = (/** @type {Api.ShardSummary} */ { shard }) => {
    const ask = () =>
      confirmAction({
        title: `Split shard ${shard}?`,
        action: "Split",
        text: "Half of its metadata moves to a new shard. Shards cannot be merged again.",
        onSubmit: () => send("POST", path`/shards/${shard}/split`).then(() => "Started the split."),
      });
    return html`<${Button} kind="small" label="Split shard ${shard}" disabled=${Boolean(split)}
      onClick=${ask}>Split<//>`;
  };
  return html`
    ${split && html`<${Notice} tone="info">Shard ${split.from} is being split.<//>`}
    ${table("Metadata shards", shards, ({ shard }) => shard, [
      { title: "Shard", cell: ({ shard }) => `Shard ${shard}` },
      { title: "Leader", cell: ({ leader }) => leader ?? html`<${Badge} tone="bad">None<//>` },
      { title: "Replicas", kind: "double", cell: ({ members }) => members.join(", ") },
      { title: "Disk slices", kind: "minor", cell: ({ containers }) => count(containers) },
      may("operate") && { title: "Actions", kind: "actions", cell: splitButton },
    ])}
  `;
}

export function Settings() {
  return html`<${Page} title="Settings" summary="These apply to the whole cluster.">
    <div class="columns"><${Healing} /><${Scrub} /></div>
    <${FeatureLevel} />
    <${ObjectLock} />
    <${Card} title="Metadata shards">
      <${Loaded} resource=${useResource("/status", SLOW_POLL_MS)}>${shardTable}<//>
    <//>
  <//>`;
}
