// The backup targets, and the latest jobs on them.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Ago, Button, Card, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { AddTarget } from "../dialogs/backup-target.js";
import { BackUp } from "../dialogs/backup.js";
import { path, send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";
import { BackupJobs } from "./backup-jobs.js";
import { BackupSchedules } from "./backup-schedules.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** @param {Api.BackupTarget} target */
function actions({ name }) {
  const remove = () =>
    confirmAction({
      title: `Remove ${name}?`,
      action: "Remove target",
      text: "The cluster forgets the target and its keys. The backups stay where they are.",
      onSubmit: () => send("DELETE", path`/backup-targets/${name}`).then(() => `Removed ${name}.`),
    });
  return html`<${Button} kind="small danger" label="Remove ${name}" onClick=${remove}>Remove<//>`;
}

/** @param {Api.BackupTarget} target */
function place({ url, endpoint, region }) {
  const service = url.startsWith("s3://") && `${endpoint ?? "AWS"} · ${region}`;
  return twoLines(html`<code>${url}</code>`, service || "Directory");
}

export function Backups() {
  const targets = usePages("/backup-targets", {}, SLOW_POLL_MS);
  const hasTargets = Boolean(targets.data?.items.length);
  const add =
    may("administer") &&
    html`<${Button} kind=${hasTargets ? "" : "primary"} icon="plus"
      onClick=${() => openDialog(AddTarget, {})}>Add target<//>`;
  const backUp =
    may("operate") &&
    hasTargets &&
    html`<${Button} kind="primary" icon="backup" onClick=${() => openDialog(BackUp, {})}>
      Back up
    <//>`;
  const list = (/** @type {List<Api.BackupTarget>} */ { items }) =>
    items.length === 0
      ? html`<${Empty} icon="backup" title="No backup targets yet" action=${add}>
          A snapshot is lost with its cluster. An admin can add a directory or an S3 bucket to keep
          ${" "}copies elsewhere.
        <//>`
      : table("Backup targets", items, ({ name }) => name, [
          {
            title: "Target",
            cell: ({ name }) => html`<a href=${link("backups", name)}>${name}</a>`,
          },
          { title: "Location", kind: "wide", cell: place },
          { title: "Added", kind: "minor", cell: (one) => html`<${Ago} time=${one.created_at} />` },
          may("administer") && { title: "Actions", kind: "actions", cell: actions },
        ]);
  return html`<${Page} title="Backups" actions=${[add, backUp]}
    summary="Copies of snapshots outside the cluster. Open a target to see and restore them.">
    <${Card}><${Loaded} resource=${targets}>${list}<//>${targets.pager}<//>
    ${hasTargets && html`<${BackupSchedules} />`}
    <${BackupJobs} />
  <//>`;
}
