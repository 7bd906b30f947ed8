// The backups that the cluster runs by itself: the card with all of them, and the line of one disk.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Ago, Badge, Button, Card } from "../components/layout.js";
import { useList, usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { ScheduleBackups, schedulePath } from "../dialogs/backup-schedule.js";
import { withQuery } from "../lib/api.js";
import { UNKNOWN, absoluteTime, capitalise, period } from "../lib/format.js";
import { html } from "../lib/html.js";
import { dueTime } from "../lib/planned.js";
import { POLL_MS } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";
import { tierPhrases } from "../lib/snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** @type {Record<string, string>} */
const TONES = { ok: "ok", failed: "warn", overdue: "warn" };

/** @param {Api.ScheduledBackup} one */
function subject({ kind, name }) {
  return { disk: name, class: `Class ${name}` }[kind] ?? "Metadata";
}

/** @param {Api.ScheduledBackup} one */
function state({ state: name, error, progress, warning }) {
  const text = name === "ok" ? "OK" : name && capitalise(name);
  const badge = name ? html`<${Badge} tone=${TONES[name]}>${text}<//>` : UNKNOWN;
  const detail = [error, progress].filter(Boolean).join("; ") || warning;
  return detail ? twoLines(badge, detail) : badge;
}

/** @param {Api.ScheduledBackup} one */
function lastGood({ kind, last_good_at: time }) {
  if (time) return html`<${Ago} time=${time} />`;
  return kind === "class" ? UNKNOWN : "None";
}

/** @param {Api.ScheduledBackup} one */
function where({ schedule, class: from }) {
  return twoLines(
    html`<a href=${link("backups", schedule.target)}>${schedule.target}</a>`,
    `Every ${period(schedule.every_seconds)}${from ? `, by class ${from}` : ""}`,
  );
}

/** @param {Api.ScheduledBackup} one */
function kept({ schedule: { keep_last: last, keep_within_seconds: age, keep_tiers: tiers } }) {
  const rules = [last && `the newest ${last}`, age && `those of the last ${period(age)}`];
  return [...rules.filter(Boolean), ...tierPhrases(tiers)].join(" and ");
}

/** @param {Api.ScheduledBackup} one */
function nextRun({ next_at: time, progress }) {
  if (progress != null) return "running";
  if (!time) return UNKNOWN;
  return html`<time datetime=${time} title=${absoluteTime(time)}>${dueTime(time)}</time>`;
}

/** @param {Api.ScheduledBackup} one */
function actions(one) {
  if (one.class || !may(one.kind === "disk" ? "operate" : "administer")) return null;
  const name = one.second ? `${subject(one)} to ${one.schedule.target}` : subject(one);
  const remove = () =>
    confirmAction({
      title: `Remove the schedule of ${name}?`,
      action: "Remove schedule",
      text: "It makes no more backups. Those that exist stay, and no later schedule deletes them.",
      onSubmit: async () => {
        const target = schedulePath(one);
        await sendIf(seen.backupSchedule(target, one), "DELETE", target);
        return "Removed the schedule.";
      },
    });
  return html`<${Button} kind="small" label="Edit the schedule of ${name}"
      onClick=${() => openDialog(ScheduleBackups, { present: one })}>Edit<//>
    <${Button} kind="small danger" label="Remove the schedule of ${name}"
      onClick=${remove}>Remove<//>`;
}

export function BackupSchedules() {
  const all = usePages("/backup-schedules", {}, POLL_MS);
  const add =
    may("operate") &&
    html`<${Button} kind="small" icon="plus" onClick=${() => openDialog(ScheduleBackups, {})}>
      Add schedule
    <//>`;
  const list = (/** @type {List<Api.ScheduledBackup>} */ { items }) =>
    items.length === 0
      ? html`<${Empty} icon="backup" title="Nothing is backed up on a schedule">
          A disk's local snapshots stay in the cluster, and are lost with it.
        <//>`
      : table("Scheduled backups", items, schedulePath, [
          { title: "Of", cell: subject },
          { title: "Target", cell: where },
          { title: "Keeps", kind: "double", cell: (one) => capitalise(kept(one)) },
          { title: "Next run", cell: nextRun },
          { title: "Last good backup", cell: lastGood },
          { title: "State", kind: "wide", cell: state },
          may("operate") && { title: "Actions", kind: "actions", cell: actions },
        ]);
  return html`<${Card} title="Scheduled backups" actions=${add}>
    <${Loaded} resource=${all}>${list}<//>${all.pager}
  <//>`;
}

/** @param {{ disk: string }} props */
export function DiskBackups({ disk }) {
  const { data } = useList(withQuery("/backup-schedules", { disk }));
  /** @type {Api.ScheduledBackup[]} */
  const jobs = data?.items ?? [];
  if (jobs.length === 0) return data ? html`<a href=${link("backups")}>No schedule</a>` : UNKNOWN;
  return jobs.map(
    (one) => html`${where(one)}<div>Keeps ${kept(one)}</div><div>Next run: ${nextRun(one)}</div>
      <div>Last good: ${lastGood(one)}</div>
      ${(one.state !== "ok" || one.warning) && state(one)}`,
  );
}
