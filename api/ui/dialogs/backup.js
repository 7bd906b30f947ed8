// The dialogs that back a disk up, and expire old backups. Each starts a task.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { QuantityField, TIME_UNITS, valueOf } from "../components/quantity.js";
import { TierFields, tierValues, tiersOf } from "../components/tiers.js";
import { path, send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { link, navigate } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */

export const ENCRYPT_HINT = "Under the master key. Backups of an encrypted disk always are.";

/** @param {{ target?: string, disk?: string, snapshot?: string }} props the first choices */
export function BackUp({ target = "", disk = "", snapshot = "" }) {
  const { values, bind, set } = useForm({ target, disk, snapshot, full: false, encrypt: false });
  const targets = useList("/backup-targets");
  const disks = useList("/disks");
  const snapshots = useList(!!values.disk && path`/disks/${values.disk}/snapshots?space=false`);
  const chosen = values.target || (targets.data?.items[0]?.name ?? "");
  const start = async () => {
    const { full, encrypt } = values;
    /** @type {Api.NewBackup} */
    const backup = { disk: values.disk, snapshot: values.snapshot || null, full, encrypt };
    await send("POST", path`/backup-targets/${chosen}/backups`, backup);
    navigate(link("backups", chosen));
    return `Backing up ${values.disk}.`;
  };
  if (targets.data?.items.length === 0) {
    return html`<${FormDialog} title="Back up a disk" action="Back up" disabled>
      <${Notice} tone="info">
        There is no target yet. An admin adds one under <a href=${link("backups")}>Backups</a>.
      <//>
    <//>`;
  }
  return html`<${FormDialog} title="Back up a disk" action="Back up" onSubmit=${start}>
    <${NameChoice} label="Disk" required list=${disks} none="Choose a disk" value=${values.disk}
      onValue=${(/** @type {string} */ name) => set({ disk: name, snapshot: "" })} />
    <${NameChoice} label="Snapshot" list=${snapshots} none="Take one now" ...${bind("snapshot")} />
    <${NameChoice} label="Target" required list=${targets} none="Choose a target"
      ...${bind("target")} value=${chosen} />
    <${Checkbox} label="Full backup" ...${bind("full")}
      hint="Reads and sends all data, not only what the target lacks." />
    <${Checkbox} label="Encrypt" hint=${ENCRYPT_HINT} ...${bind("encrypt")} />
  <//>`;
}

/** @param {{ target: string, disk: string }} props an empty `disk` means all */
export function Expire({ target, disk }) {
  const age = { amount: "30", unit: "days", units: TIME_UNITS };
  const { values, bind } = useForm({ last: "7", age, tiers: tierValues(), disk, isDry: false });
  const start = async () => {
    /** @type {Api.ExpiryRule} */
    const rule = {
      keep_last: values.last === "" ? null : Number(values.last),
      keep_within_seconds: valueOf(values.age),
      ...tiersOf(values.tiers),
      disk: values.disk.trim() || null,
      dry_run: values.isDry,
    };
    await send("POST", path`/backup-targets/${target}/expire`, rule);
    return values.isDry ? "Counting the old backups." : "Deleting the old backups.";
  };
  return html`<${FormDialog} title="Expire backups at ${target}" onSubmit=${start}
    action=${values.isDry ? "Count old backups" : "Delete old backups"} danger=${!values.isDry}
    disabled=${values.last === "" && values.age.amount === "" && !tiersOf(values.tiers).keep_tiers}>
    <p>Deletes for good the backups that no rule keeps, but never a disk's last good one.</p>
    <${TextField} label="Keep the newest of each disk" inputmode="numeric" pattern="[1-9][0-9]{0,8}"
      title="A whole number, 1 or more" ...${bind("last")} />
    <${QuantityField} label="Keep those younger than" ...${bind("age")} />
    <${TierFields} ...${bind("tiers")} />
    <${TextField} label="Only of the disk" placeholder="All disks" ...${bind("disk")} />
    <${Checkbox} label="Dry run" hint="Counts them, and deletes nothing." ...${bind("isDry")} />
  <//>`;
}
