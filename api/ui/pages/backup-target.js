// The page of one backup target: its backups, and the actions on them.

import { confirmAction, openDialog } from "../components/dialog.js";
import { SearchBox } from "../components/fields.js";
import { Ago, Button, Card, Page, statusBadge } from "../components/layout.js";
import { Menu } from "../components/menu.js";
import { usePages } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { report } from "../components/toasts.js";
import { BackUp, Expire } from "../dialogs/backup.js";
import { Restore } from "../dialogs/restore.js";
import { hasCode, path, send } from "../lib/api.js";
import { useFilter } from "../lib/filter.js";
import { bytes, plural, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { link } from "../lib/router.js";
import { may } from "../lib/session.js";
import { BackupJobs } from "./backup-jobs.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Pages } from "../components/pager.js" */
/** @import { Status } from "../lib/labels.js" */

const PARENT = { href: link("backups"), label: "Backups" };
/** Each list reads the target, where requests may cost money. */
const BACKUPS_POLL_MS = 300_000;

/** @type {Record<Api.BackupState, Status>} */
const STATES = {
  complete: { tone: "ok", label: "Complete" },
  unfinished: { tone: "warn", label: "Unfinished" },
  damaged: { tone: "bad", label: "Damaged" },
};

/**
 * @param {string} target
 * @param {string} [id] by default all backups
 */
function verify(target, id) {
  const starting = send("POST", path`/backup-targets/${target}/verify`, { id });
  return report(starting, `Verifying ${id ? "the backup" : "all backups"}.`);
}

/**
 * @param {string} target
 * @param {Api.Backup} backup
 */
function actions(target, backup) {
  const { id, state } = backup;
  const remove = () =>
    confirmAction({
      title: `Delete this backup of ${backup.disk}?`,
      action: "Delete backup",
      text: `This destroys ${id}, even if it is the disk's last backup. The others stay whole.`,
      onSubmit: async () => {
        await send("DELETE", path`/backup-targets/${target}/backups/${id}`);
        return "Deleting the backup.";
      },
    });
  return html`
    ${
      backup.finished_at &&
      html`<${Button} kind="small" label="Restore ${id}"
        onClick=${() => openDialog(Restore, { target, backup })}>Restore<//>`
    }
    <${Menu} label="Actions on ${id}">
      ${
        state !== "unfinished" &&
        html`<${Button} icon="ok" onClick=${() => verify(target, id)}>Verify<//>`
      }
      <${Button} icon="trash" kind="danger" onClick=${remove}>Delete<//>
    <//>
  `;
}

/**
 * @param {string} target
 * @param {Api.Backup[]} backups
 */
function backupTable(target, backups) {
  const name = (/** @type {Api.Backup} */ { disk, snapshot, id, problem }) => html`
    ${twoLines(html`${disk}<span class="muted">${snapshot && `@${snapshot}`}</span>`, id)}
    ${problem && html`<div class="bad toned small">${withCommands(sentence(problem))}</div>`}
  `;
  const kind = (/** @type {Api.Backup} */ { state, base }) =>
    state === "complete" && (base ? "Incremental" : "Full");
  return table("Backups", backups, ({ id }) => id, [
    { title: "Backup", cell: name },
    { title: "State", cell: ({ state }) => statusBadge(STATES[state]) },
    { title: "Taken", cell: (one) => twoLines(html`<${Ago} time=${one.taken_at} />`, kind(one)) },
    {
      title: "Data",
      // The size of a bucket or a share is only that of its address space.
      cell: ({ data_bytes: data, size_bytes: size, bucket, share }) =>
        twoLines(bytes(data), !bucket && !share && size != null && `of ${bytes(size)}`),
    },
    may("operate") && { title: "Actions", kind: "actions", cell: (one) => actions(target, one) },
  ]);
}

/** @param {{ item: string }} props */
export function BackupTarget({ item: target }) {
  const resource = useResource(path`/backup-targets/${target}`, SLOW_POLL_MS);
  const filter = useFilter("disk");
  const disk = filter.applied;
  /** @type {Pages<Api.Backup>} */
  const backups = usePages(path`/backup-targets/${target}/backups`, { disk }, BACKUPS_POLL_MS);
  if (hasCode(resource.error, "not_found")) {
    return html`<${Page} title=${target} parent=${PARENT}>
      <${Card}><${Empty} icon="backup" title="No such target">It may have been removed.<//><//>
    <//>`;
  }
  const { items = [], total } = backups.data ?? {};
  const backUp = html`<${Button} kind="primary" icon="backup"
    onClick=${() => openDialog(BackUp, { target })}>Back up<//>`;
  const all = html`
    <${Button} icon="ok" disabled=${items.length === 0} onClick=${() => verify(target)}>
      Verify all
    <//>
    <${Button} icon="clock" disabled=${items.length === 0}
      onClick=${() => openDialog(Expire, { target, disk })}>Expire<//>
    ${backUp}
  `;
  const empty = disk
    ? html`<${Empty} icon="search" title="No backup matches">The name must match in full.<//>`
    : html`<${Empty} icon="backup" title="No backups yet" action=${may("operate") && backUp}>
        A disk's first backup copies all of its data; later ones copy what has changed.
      <//>`;
  return html`<${Page} title=${target} parent=${PARENT} summary=${resource.data?.url}
    actions=${may("operate") && all}>
    <${BackupJobs} target=${target} />
    <${Card}>
      <div class="toolbar">
        <${SearchBox} label="Name of a disk" ...${filter.field} />
        <span class="muted small total" role="status">
          ${total != null && plural(total, "backup")}
        </span>
      </div>
      <${Loaded} resource=${backups}>
        ${() => (items.length > 0 ? backupTable(target, items) : empty)}
      <//>
      ${backups.pager}
    <//>
  <//>`;
}
