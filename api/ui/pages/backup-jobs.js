// The card with the running and the latest backup tasks.

import { useEffect, useRef } from "../vendor/preact-hooks.js";
import { Card } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { Loaded } from "../components/states.js";
import { taskTable } from "../components/tasks.js";
import { withQuery } from "../lib/api.js";
import { html } from "../lib/html.js";
import { reloadAll } from "../lib/resource.js";
import { link } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */

const JOBS_POLL_MS = 2000;
/** The page of tasks has the earlier ones. */
const LATEST_JOBS = 2;

/** @param {{ target?: string }} props by default the jobs on all targets */
export function BackupJobs({ target }) {
  const tasks = useList(withQuery("/tasks", { target }), JOBS_POLL_MS);
  /** @type {Api.Task[] | undefined} */
  const jobs = tasks.data?.items.filter(({ kind }) => kind.startsWith("backup_"));
  const ended = jobs?.flatMap(({ id, state }) => (state === "running" ? [] : id)).join();
  const seen = useRef(ended);
  // A list of backups is too costly to poll often, so it is loaded again when a job ends.
  useEffect(() => {
    if (seen.current !== undefined && seen.current !== ended) reloadAll();
    seen.current = ended;
  }, [ended]);
  const shown = jobs?.filter(({ state }, index) => index < LATEST_JOBS || state === "running");
  return (
    !!shown?.length &&
    html`<${Card} title="Latest jobs"
      actions=${html`<a class="small" href=${link("tasks")}>All tasks</a>`}>
      <${Loaded} resource=${tasks}>${() => taskTable(shown)}<//>
    <//>`
  );
}
