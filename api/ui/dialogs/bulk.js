// The dialogs that act on several disks at once, with the guards of the dialogs for one disk.

import { useLayoutEffect, useState } from "../vendor/preact-hooks.js";
import { Dialog, FormDialog, closeDialog, openDialog } from "../components/dialog.js";
import { Checkbox, Segments, TextField, useForm } from "../components/fields.js";
import { HoldWarnings } from "../components/guards.js";
import { Icon } from "../components/icon.js";
import { Button, Notice } from "../components/layout.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { QuantityField, TIME_UNITS, valueOf } from "../components/quantity.js";
import { DeletionOutcome } from "../components/trash.js";
import { exchange, hasCode, path, withQuery } from "../lib/api.js";
import { changeEach } from "../lib/bulk.js";
import { bytes, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { policySummary, qosSummary } from "../lib/labels.js";
import { exchangeIf, seen } from "../lib/seen.js";
import { timedName } from "../lib/snapshots.js";
import { COPIES_HINTS, policyValues } from "./policy-fields.js";
import { isWeaker, listed, redundancyQuestion } from "./questions.js";
import { SnapshotNameField } from "./snapshot.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Change, Result } from "../lib/bulk.js" */
/** @import { View } from "../lib/html.js" */
/** @typedef {{ disks: Api.DiskDetails[], noun: string }} Props */

const PROTECTIONS = Object.entries({ on: "Protected", off: "Not protected" });

/** @param {{ results: Result[] }} props */
function Results({ results }) {
  const done = results.filter(({ tone }) => tone === "ok" || tone === "warn").length;
  const line = (/** @type {Result} */ { name, tone, text }) => html`<li key=${name} class=${tone}>
    <${Icon} name=${tone} />
    <div class="grow"><strong>${name}</strong><div class="small">${withCommands(text)}</div></div>
  </li>`;
  return html`<${Dialog} title="Done for ${count(done)} of ${count(results.length)}">
    <div class="dialog-body"><ul class="list" aria-label="Results">${results.map(line)}</ul></div>
    <footer><${Button} kind="primary" onClick=${closeDialog}>Done<//></footer>
  <//>`;
}

/**
 * A `FormDialog` that makes `change`, and then shows the results. Closing it skips the remaining
 * disks.
 * @param {{ disks: Api.DiskDetails[], change: Change<Api.DiskDetails>, children: View }} props
 */
function BulkDialog({ disks, change, ...rest }) {
  const [closing] = useState(() => new AbortController());
  useLayoutEffect(() => () => closing.abort(), [closing]);
  const run = async () =>
    openDialog(Results, { results: await changeEach(disks, change, closing.signal) });
  return html`<${FormDialog} onSubmit=${run} ...${rest} />`;
}

/** @param {Api.DiskDetails[]} disks */
function names(disks) {
  return html`<p class="muted">${disks.map(({ name }) => name).join(", ")}</p>`;
}

/** @param {Api.DiskChange} change */
function patch(change) {
  return (/** @type {Api.DiskDetails} */ disk) =>
    exchangeIf(seen.disk(disk), "PATCH", path`/disks/${disk.name}`, change);
}

/** @param {Props} props */
export function SnapshotDisks({ disks, noun }) {
  const keep = { amount: "", unit: "days", units: TIME_UNITS };
  const { values, bind } = useForm({ name: timedName("manual"), keep });
  const spec = { name: values.name, keep_seconds: valueOf(values.keep) };
  const apply = (/** @type {Api.DiskDetails} */ { name }) =>
    exchange("POST", "/snapshots", { ...spec, disks: [name] });
  return html`<${BulkDialog} title="Snapshot ${plural(disks.length, noun)}" action="Take snapshots"
    disks=${disks} change=${{ apply, done: `Took ${values.name}.` }}>
    ${names(disks)}
    <${SnapshotNameField} label="Name" required ...${bind("name")} />
    <${QuantityField} label="Keep for" placeholder="Until it is deleted" ...${bind("keep")} />
    <p class="hint">
      They are taken one after another, and lack what a host still caches. For snapshots of the
      ${" "}same instant, use Snapshot on the page of one ${noun}.
    </p>
  <//>`;
}

/**
 * The question to ask if the class `chosen` lowers the redundancy of some of the disks.
 * @param {Api.DiskDetails[]} disks
 * @param {Api.Class} chosen
 */
function classQuestion(disks, chosen) {
  const after = policyValues(chosen);
  const lowered = disks.filter((disk) => isWeaker(policyValues(disk), after));
  return lowered.length > 0 && redundancyQuestion(listed(lowered.map(({ name }) => name)), after);
}

/** @param {Props} props */
export function ClassifyDisks({ disks, noun }) {
  const { values, bind } = useForm({ name: "" });
  const classes = useList("/classes");
  /** @type {Api.Class | undefined} */
  const chosen = classes.data?.items.find(({ name }) => name === values.name);
  const hint =
    chosen && `${policySummary(chosen.policy, chosen.erasure)} · ${qosSummary(chosen.qos)}`;
  const copiesHint = chosen && COPIES_HINTS[chosen.policy.replication_factor];
  const change = { apply: patch({ class: values.name }), done: `Has the class ${values.name}.` };
  return html`<${BulkDialog} title="Change the class of ${plural(disks.length, noun)}" action="Save"
    disks=${disks} change=${change} question=${chosen && classQuestion(disks, chosen)}>
    ${names(disks)}
    <${NameChoice} label="Class of service" required list=${classes} none="Choose a class"
      hint=${hint} ...${bind("name")} />
    ${copiesHint && html`<${Notice} tone="warn">${copiesHint}<//>`}
    <p class="hint">
      The class replaces their policies and QoS limits, and their data moves in the background.
      ${" "}Block size, deduplication and encryption stay.
    </p>
  <//>`;
}

/** @param {Props} props */
export function ProtectDisks({ disks, noun }) {
  const { values, bind } = useForm({ state: disks.every((it) => it.protected) ? "off" : "on" });
  const isOn = values.state === "on";
  const change = { apply: patch({ protected: isOn }), done: isOn ? "Protected." : "Unprotected." };
  return html`<${BulkDialog} title="Protection of ${plural(disks.length, noun)}" action="Save"
    disks=${disks} change=${change}>
    ${names(disks)}
    <${Segments} label="Against deleting and shrinking" options=${PROTECTIONS}
      ...${bind("state")} />
  <//>`;
}

/** @param {Api.DiskDetails} disk */
function deletionObstacle(disk) {
  if (disk.protected) return "It is protected.";
  if (disk.mirror) return `It belongs to mirror ${disk.mirror.name}.`;
  // Its own dialog shows its objects and their locks.
  return disk.kind === "bucket" && "A bucket is deleted on its own page.";
}

/** @param {Api.DiskDetails} disk */
function isAttached(disk) {
  return (disk.clients ?? []).length > 0;
}

/**
 * The dialog opens scrolled to its confirmation, so the disks that may have warnings come last.
 * @param {Api.DiskDetails} disk
 */
function risk(disk) {
  return deletionObstacle(disk) ? -1 : Number(isAttached(disk)) + Number(!!disk.snapshots);
}

/** @param {Api.DiskDetails} disk */
function deletionEntry(disk) {
  const obstacle = deletionObstacle(disk);
  const clients = (disk.clients ?? []).map(({ name }) => name).join(", ");
  const snapshots = !!disk.snapshots && ` and ${plural(disk.snapshots, "snapshot")}`;
  const loss = html`
    <span class="muted small">${bytes(disk.used_bytes)} of data${snapshots}</span>
    ${!!disk.snapshots && html`<${HoldWarnings} disk=${disk.name} />`}
    ${
      isAttached(disk) &&
      html`<${Notice} tone="warn">It is in use${clients && ` by ${clients}`}.<//>`
    }
  `;
  return html`<li key=${disk.id}>
    <div class="grow stack tight">
      <strong>${disk.name}</strong>
      ${obstacle ? html`<span class="muted small">Skipped. ${obstacle}</span>` : loss}
    </div>
  </li>`;
}

/** @param {Props} props */
export function DeleteDisks({ disks, noun }) {
  const { values, bind } = useForm({ typed: "", force: false });
  const doomed = disks.filter((disk) => !deletionObstacle(disk));
  const amount = plural(doomed.length, noun);
  const needsForce = doomed.some(isAttached);
  const apply = async (/** @type {Api.DiskDetails} */ disk) => {
    // The consent covers only the disks that the dialog shows as in use.
    const force = values.force && isAttached(disk);
    try {
      const target = withQuery(path`/disks/${disk.name}`, { force });
      return await exchangeIf(seen.disk(disk), "DELETE", target);
    } catch (error) {
      if (hasCode(error, "held")) {
        throw new Error("Not deleted: it has a held snapshot.", { cause: error });
      }
      if (!hasCode(error, "force_required")) throw error;
      throw new Error("Not deleted: a host has connected to it meanwhile.", { cause: error });
    }
  };
  return html`<${BulkDialog} title="Delete ${amount}?" action="Delete ${amount}" danger
    disks=${disks} change=${{ apply, done: "Deleted.", obstacle: deletionObstacle }}
    disabled=${values.typed !== `delete ${amount}` || (needsForce && !values.force)}>
    <ul class="list">${disks.toSorted((a, b) => risk(a) - risk(b)).map(deletionEntry)}</ul>
    ${
      doomed.length > 0 &&
      html`<${DeletionOutcome} subject="them and their snapshots" />
        <p class="muted">
          Clones and backups keep their data. One that has a held snapshot stays, unless you
          ${" "}disconnect its hosts here.
        </p>
        <${TextField} label="Type “delete ${amount}” to confirm" ...${bind("typed")} />`
    }
    ${needsForce && html`<${Checkbox} label="Disconnect their hosts" ...${bind("force")} />`}
  <//>`;
}
