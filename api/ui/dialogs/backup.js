// The dialogs that back a disk up, restore a backup, and expire old ones. Each starts a task.

import { FormDialog } from "../components/dialog.js";
import {
  Checkbox,
  NameField,
  SelectField,
  TextField,
  useForm,
} from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { QuantityField, TIME_UNITS, valueOf } from "../components/quantity.js";
import { path, send } from "../lib/api.js";
import { absoluteTime, bytes } from "../lib/format.js";
import { html } from "../lib/html.js";
import { policySummary } from "../lib/labels.js";
import { link, navigate } from "../lib/router.js";
import { asDiskName } from "../lib/snapshots.js";
import { AccessRules, accessChange, accessValues } from "./access-fields.js";
import { SCHEMES } from "./policy-fields.js";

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

/** @param {{ target: string, backup: Api.Backup }} props */
export function Restore({ target, backup }) {
  const name = asDiskName(`${backup.disk}-restored`);
  const form = useForm({ name, className: "", tenant: "", erasure: "", ...accessValues() });
  const { values, bind } = form;
  /** @type {(list: string, none: string) => string[][]} */
  const useOptions = (list, none) => [
    ["", none],
    ...(useList(list).data?.items ?? []).map((one) => [one.name, one.name]),
  ];
  const classes = useOptions("/classes", "The policy in the backup");
  const tenants = useOptions("/tenants", "None");
  const erasure = /** @type {Api.ErasureSetting | null} */ (values.erasure || null);
  const scheme = erasure === "off" ? null : (erasure ?? backup.erasure);
  const schemes = [["", values.className ? "As in the class" : "As in the backup"], ...SCHEMES];
  const start = async () => {
    /** @type {Api.RestoreSpec} */
    const spec = {
      name: values.name,
      class: values.className || null,
      tenant: values.tenant || null,
      erasure,
      access: accessChange(accessValues(), values),
    };
    await send("POST", path`/backup-targets/${target}/backups/${backup.id}/restore`, spec);
    return `Restoring into ${values.name}.`;
  };
  const kind = backup.bucket ? "bucket" : backup.share ? "share" : "block";
  const time = backup.taken_at ? ` as it was on ${absoluteTime(backup.taken_at)}` : "";
  const made = kind === "block" ? `disk of ${bytes(backup.size_bytes)}` : kind;
  return html`<${FormDialog} title="Restore ${backup.disk}" action="Restore" wide onSubmit=${start}>
    <p class="muted">Makes a new ${made} from ${backup.disk}${time}.</p>
    <${NameField} label="Name of the new disk" maxlength="128" ...${bind("name")} />
    <div class="columns fields">
      <${SelectField} label="Class of service" options=${classes} ...${bind("className")}
        hint=${!values.className && backup.policy && policySummary(backup.policy, scheme)} />
      <${SelectField} label="Erasure coding" options=${schemes} ...${bind("erasure")} />
      ${
        tenants.length > 1 &&
        html`<${SelectField} label="Tenant" options=${tenants} ...${bind("tenant")} />`
      }
    </div>
    <${AccessRules} form=${form} kind=${kind} />
    <p class="hint">The original's tenant, access rules, limits and schedule are not restored.</p>
  <//>`;
}

/** @param {{ target: string, disk: string }} props an empty `disk` means all */
export function Expire({ target, disk }) {
  const age = { amount: "30", unit: "days", units: TIME_UNITS };
  const { values, bind } = useForm({ last: "7", age, disk, isDry: false });
  const start = async () => {
    /** @type {Api.ExpiryRule} */
    const rule = {
      keep_last: values.last === "" ? null : Number(values.last),
      keep_within_seconds: valueOf(values.age),
      disk: values.disk.trim() || null,
      dry_run: values.isDry,
    };
    await send("POST", path`/backup-targets/${target}/expire`, rule);
    return values.isDry ? "Counting the old backups." : "Deleting the old backups.";
  };
  return html`<${FormDialog} title="Expire backups at ${target}" onSubmit=${start}
    action=${values.isDry ? "Count old backups" : "Delete old backups"} danger=${!values.isDry}
    disabled=${values.last === "" && values.age.amount === ""}>
    <p>Deletes for good the backups that neither rule keeps, but never a disk's last good one.</p>
    <${TextField} label="Keep the newest of each disk" inputmode="numeric" pattern="[1-9][0-9]{0,8}"
      title="A whole number, 1 or more" ...${bind("last")} />
    <${QuantityField} label="Keep those younger than" ...${bind("age")} />
    <${TextField} label="Only of the disk" placeholder="All disks" ...${bind("disk")} />
    <${Checkbox} label="Dry run" hint="Counts them, and deletes nothing." ...${bind("isDry")} />
  <//>`;
}
