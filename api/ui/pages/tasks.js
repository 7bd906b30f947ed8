// Long work: the tasks that operators began, and the cluster's own background work.

import { activity } from "../components/activities.js";
import { Card, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { taskTable } from "../components/tasks.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** @param {List<Api.Task>} tasks */
function list({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="task" title="No tasks">
      Drains, scrubs, backups and other long work appear here with their progress.
    <//>`;
  }
  return taskTable(items);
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
