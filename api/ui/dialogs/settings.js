// The dialogs that change the cluster's settings, start a scrub, and upgrade the feature level.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, Disclosure, SelectField, TextField, useForm } from "../components/fields.js";
import { useList } from "../components/pager.js";
import {
  QuantityField,
  RATE_UNITS,
  TIME_UNITS,
  quantity,
  valueOf,
} from "../components/quantity.js";
import { send } from "../lib/api.js";
import { changes, isUnchanged } from "../lib/changes.js";
import { count, period, throughput } from "../lib/format.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";

/** @import * as Api from "hedgerow-api" */

const OPEN = {
  warning: "Every host that reaches the cluster can then overwrite a new disk that has no rule.",
  label: "Open new disks and shares",
};

/**
 * Each setting as text.
 * @param {Api.SettingValues} values
 */
export function settingTexts({
  background_bytes_per_second: rate,
  split_after_blobs: blobs,
  ...rest
}) {
  return {
    rebuild: period(rest.rebuild_after_ms / 1000),
    fill: `${rest.rebuild_fill_limit_percent} %`,
    rate: rate == null ? "Unlimited" : throughput(rate),
    rebalance: rest.rebalance ? "On" : "Off",
    split: blobs == null ? "Never" : `${count(blobs)} rows`,
    window: period(rest.tier_window_ms / 1000),
    hot: `${count(rest.tier_hot_requests)} requests`,
    cold: period(rest.tier_cold_after_ms / 1000),
    flash: `${rest.tier_flash_limit_percent} %`,
    newDisks: rest.new_disks_closed ? "Closed" : "Open to every host",
    trash: rest.trash_time_ms > 0 ? period(rest.trash_time_ms / 1000) : "No time",
  };
}

/** @param {{ all: Api.ClusterSettings }} props */
export function EditSettings({ all }) {
  const { settings, defaults } = all;
  const before = {
    rebuild: quantity(settings.rebuild_after_ms / 1000, TIME_UNITS),
    fill: String(settings.rebuild_fill_limit_percent),
    rate: quantity(settings.background_bytes_per_second, RATE_UNITS),
    rebalance: settings.rebalance,
    opensNew: !settings.new_disks_closed,
    trash: quantity(settings.trash_time_ms / 1000, TIME_UNITS),
    split: String(settings.split_after_blobs ?? ""),
    window: quantity(settings.tier_window_ms / 1000, TIME_UNITS),
    hot: String(settings.tier_hot_requests),
    cold: quantity(settings.tier_cold_after_ms / 1000, TIME_UNITS),
    flash: String(settings.tier_flash_limit_percent),
  };
  const { values, bind } = useForm(before);
  /** @type {(values: typeof before) => Partial<Api.SettingValues>} */
  const body = ({ rebuild, fill, rate, rebalance, opensNew, trash, split, ...tiers }) => ({
    rebuild_after_ms: (valueOf(rebuild) ?? 0) * 1000,
    rebuild_fill_limit_percent: Number(fill),
    background_bytes_per_second: valueOf(rate),
    rebalance,
    new_disks_closed: !opensNew,
    trash_time_ms: (valueOf(trash) ?? 0) * 1000,
    split_after_blobs: split === "" ? null : Number(split),
    tier_window_ms: (valueOf(tiers.window) ?? 0) * 1000,
    tier_hot_requests: Number(tiers.hot),
    tier_cold_after_ms: (valueOf(tiers.cold) ?? 0) * 1000,
    tier_flash_limit_percent: Number(tiers.flash),
  });
  const save = () =>
    sendIf(seen.settings(all), "PATCH", "/settings", changes(body(before), body(values))).then(
      () => "Saved the settings.",
    );
  const usual = settingTexts(defaults);
  return html`<${FormDialog} title="Edit the settings" action="Save" onSubmit=${save}
    disabled=${isUnchanged(before, values)} question=${values.opensNew && !before.opensNew && OPEN}>
    <${QuantityField} label="Rebuild a node that is down after" required ...${bind("rebuild")}
      hint="Default: ${usual.rebuild}." />
    <${TextField} label="Rebuilds and drains fill a pool up to, in %" inputmode="numeric" required
      pattern="[0-9]{1,3}" hint="Default: ${usual.fill}. The rest is left to hosts."
      ...${bind("fill")} />
    <${QuantityField} label="Background work on each node" placeholder="Unlimited"
      ...${bind("rate")}
      hint="Default: ${usual.rate}." />
    <${TextField} label="Split a shard after this many rows" inputmode="numeric"
      pattern="[0-9]{1,15}"
      placeholder="Never" hint="Default: ${usual.split}." ...${bind("split")} />
    <${QuantityField} label="Keep deleted disks in the trash for" required ...${bind("trash")}
      hint="Default: ${usual.trash}. With 0, a deletion cannot be undone." />
    <${Checkbox} label="Rebalance" hint="Moves data to even out the pools."
      ...${bind("rebalance")} />
    <${Checkbox} label="Open new disks and shares to every host" ...${bind("opensNew")}
      hint="By default, no host may use one until its access rules or exports say who may." />
    <${Disclosure} title="Residence Auto" summary="When data moves between flash and HDD">
      <${TextField} label="Move to flash after this many requests" inputmode="numeric" required
        pattern="[0-9]{1,15}" hint="Default: ${usual.hot}." ...${bind("hot")} />
      <${QuantityField} label="Counted within" required ...${bind("window")}
        hint="Default: ${usual.window}." />
      <${QuantityField} label="Move to HDD when little used for" required ...${bind("cold")}
        hint="Default: ${usual.cold}." />
      <${TextField} label="Fill flash pools up to, in %" inputmode="numeric" required
        pattern="[0-9]{1,3}" hint="Default: ${usual.flash}." ...${bind("flash")} />
    <//>
  <//>`;
}

/** @param {{ all: Api.ClusterSettings, isOn: boolean }} props */
export function SetLockOverride({ all, isOn }) {
  const verb = isOn ? "Allow" : "Refuse";
  const can = isOn ? "can" : "cannot";
  const save = () =>
    sendIf(seen.settings(all), "PATCH", "/settings", { lock_override: isOn || null }).then(
      () => `Operators ${can} override object locks.`,
    );
  return html`<${FormDialog} title="${verb} overrides of object locks?" action=${verb}
    danger=${isOn} onSubmit=${save}>
    <p>
      An operator ${can} then delete or revert a bucket that has locked versions. An admin can
      change this again.
    </p>
  <//>`;
}

export function EndLockOverride() {
  const { values, bind } = useForm({ sure: false });
  const end = () =>
    send("PATCH", "/settings", { lock_override: false, force: true }).then(
      () => "Object locks are absolute.",
    );
  return html`<${FormDialog} title="Make object locks absolute?" action="Make absolute" danger
    disabled=${!values.sure} onSubmit=${end}>
    <p>
      Nobody can then delete or revert a bucket until all its retentions and legal holds have ended,
      even if the cluster fills up.
    </p>
    <${Checkbox} label="I understand that this cannot be undone" ...${bind("sure")} />
  <//>`;
}

export function StartScrub() {
  const { values, bind } = useForm({ node: "" });
  /** @type {Api.Node[]} */
  const nodes = useList("/nodes").data?.items ?? [];
  const start = () =>
    send("POST", "/scrub", values.node ? values : {}).then(() => "Started a scrub.");
  return html`<${FormDialog} title="Start a scrub" action="Start scrub" onSubmit=${start}>
    <p>A scrub reads every stored copy and repairs damaged ones. A running scrub starts over.</p>
    <${SelectField} label="Nodes" ...${bind("node")}
      options=${[["", "All nodes"], ...nodes.map(({ id, name }) => [id, name])]} />
  <//>`;
}

/** @param {Api.FeatureLevels} levels */
export function Upgrade({ newest_level: level, nodes }) {
  const { values, bind } = useForm({ ignore_down: false });
  const upgrade = () =>
    send("POST", "/upgrade", values).then(() => `The cluster is at feature level ${level}.`);
  return html`<${FormDialog} title="Upgrade to feature level ${level}?" action="Upgrade" danger
    onSubmit=${upgrade}>
    <p>Afterwards, no node can go back to an older version. This cannot be undone.</p>
    ${
      nodes.some(({ state }) => state === "down") &&
      html`<${Checkbox} label="Do not wait for nodes that are down" ...${bind("ignore_down")}
      hint="Upgrade them before they start again." />`
    }
  <//>`;
}
