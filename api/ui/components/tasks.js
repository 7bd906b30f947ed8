// A table of tasks, and the progress of one.

import { bytes, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Ago, Meter, statusBadge } from "./layout.js";
import { withNodeName } from "./node-names.js";
import { withCommands } from "./prose.js";
import { table, twoLines } from "./table.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Status } from "../lib/labels.js" */

/** @type {Record<Api.TaskState, Status>} */
const STATES = {
  running: { tone: "info", label: "Running" },
  succeeded: { tone: "ok", label: "Succeeded" },
  failed: { tone: "bad", label: "Failed" },
  cancelled: { tone: "neutral", label: "Cancelled" },
};

/** @type {Record<Api.TaskKind, string>} The target follows. */
const TITLES = {
  drain: "Drain of",
  scrub: "Scrub of",
  split: "Split of shard",
  shrink: "Shrink of",
  policy_change: "Policy change of",
  flatten: "Flattening of",
  revert: "Revert of",
  backup_create: "Backup to",
  backup_verify: "Verification at",
  backup_restore: "Restore from",
  backup_delete: "Deletion at",
  backup_expire: "Expiry at",
};

/** @param {Api.Task} task */
function title({ kind, target }) {
  return `${TITLES[kind]} ${target}`;
}

/** @param {Api.Task} task */
export function taskProgress(task) {
  const { done, total, unit, message } = task.progress;
  const percent = task.state === "running" && total ? Math.floor((done / total) * 100) : null;
  const amount = `${percent} %${unit === "bytes" ? ` of ${bytes(total)}` : ""} · `;
  return html`<span class="small">
      ${percent !== null && amount}${withCommands(sentence(message))}
    </span>
    ${
      percent !== null &&
      html`<${Meter} role="progressbar" label=${title(task)} tone="info" percent=${percent} />`
    }`;
}

/** @param {Api.Task[]} tasks */
export function taskTable(tasks) {
  return table("Tasks", tasks, ({ id }) => id, [
    { title: "Task", cell: (task) => twoLines(title(task), withNodeName(task.actor)) },
    { title: "State", kind: "double", cell: ({ state }) => statusBadge(STATES[state]) },
    { title: "Started", cell: (task) => html`<${Ago} time=${task.started_at} />` },
    { title: "Progress", kind: "wide", cell: taskProgress },
  ]);
}
