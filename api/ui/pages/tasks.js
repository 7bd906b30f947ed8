// Long work: the tasks that operators began, and the cluster's own background work.

import { activity } from "../components/activities.js";
import { Ago, Card, Meter, Page, statusBadge } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { capitalise, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */
/** @import { Status } from "../lib/labels.js" */

/** @type {Record<Api.TaskState, Status>} */
const STATES = {
  running: { tone: "info", label: "Running" },
  succeeded: { tone: "ok", label: "Succeeded" },
  failed: { tone: "bad", label: "Failed" },
  cancelled: { tone: "neutral", label: "Cancelled" },
};

/** @param {Api.Task} task */
function title({ kind, target }) {
  return `${words(kind)} of ${kind === "split" ? "shard " : ""}${target}`;
}

/** @param {Api.Task} task */
function progress(task) {
  const { done, total, message } = task.progress;
  const percent = task.state === "running" && total ? Math.floor((done / total) * 100) : null;
  return html`<span class="small">
      ${percent !== null && `${percent} % · `}${capitalise(message)}
    </span>
    ${
      percent !== null &&
      html`<${Meter} role="progressbar" label=${title(task)} tone="info" percent=${percent} />`
    }`;
}

/** @param {List<Api.Task>} tasks */
function list({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="task" title="No tasks">
      Drains, scrubs, splits, shrinks and changes of policy appear here with their progress.
    <//>`;
  }
  return table("Tasks", items, ({ id }) => id, [
    { title: "Task", cell: (task) => twoLines(title(task), task.actor) },
    { title: "State", cell: ({ state }) => statusBadge(STATES[state]) },
    { title: "Started", cell: (task) => html`<${Ago} time=${task.started_at} />` },
    { title: "Progress", kind: "wide", cell: progress },
  ]);
}

export function Tasks() {
  const tasks = usePages("/tasks");
  /** @type {Api.ClusterStatus | undefined} */
  const status = useResource(may("view") ? "/status" : null).data;
  return html`<${Page} title="Tasks" summary="Long work goes on after you close this page.">
    ${
      !!status?.activities.length &&
      html`<${Card} title="Background work">
      <div class="columns charts">${status.activities.map(activity)}</div>
    <//>`
    }
    <${Card}><${Loaded} resource=${tasks}>${list}<//>${tasks.pager}<//>
  <//>`;
}
