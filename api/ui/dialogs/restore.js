// The dialog that restores a backup. It stays open until the task has passed its checks, because
// only the task knows whether the original's tenant, data centres and access can be kept.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, Checkboxes, NameField, SelectField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { get, path, send } from "../lib/api.js";
import { absoluteTime, bytes, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { policySummary } from "../lib/labels.js";
import { asDiskName } from "../lib/snapshots.js";
import { AccessRules, accessChange, accessValues } from "./access-fields.js";
import { SCHEMES } from "./policy-fields.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {ReturnType<typeof restoreValues>} RestoreValues */

const AS_ORIGINAL = "As the original";
/** No tenant can have this name. */
const NO_TENANT = "None";
const WHERE = Object.entries({ "": AS_ORIGINAL, any: "Any", some: "Choose…" });
const FORMER_ACCESS = Object.entries({
  "": "Keep, if the tenant stays",
  keep: "Keep, also for another tenant",
  drop: "Remove",
});
/** The checks read the backup's manifest. After these polls, the list of tasks takes over. */
const [POLLS_MAX, POLL_MS] = [40, 250];

/** @param {Api.Backup} backup */
function restoreValues(backup) {
  return {
    name: asDiskName(`${backup.disk}-restored`),
    className: "",
    erasure: /** @type {Api.ErasureSetting | ""} */ (""),
    tenant: "",
    where: "",
    sites: /** @type {string[]} */ ([]),
    former: "",
    skipsDamage: false,
    ...accessValues(),
  };
}

/**
 * What is left out is as in the original.
 * @param {RestoreValues} values
 * @returns {Api.RestoreSpec}
 */
function specOf(values) {
  const { tenant, where, sites, former } = values;
  if (where === "some" && sites.length === 0) throw new Error("Choose at least one data centre.");
  return {
    name: values.name,
    class: values.className || null,
    erasure: values.erasure || null,
    access: accessChange(accessValues(), values),
    ...(values.skipsDamage && { skip_damaged: true }),
    ...(tenant && { tenant: tenant === NO_TENANT ? null : tenant }),
    ...(where && { data_centres: where === "some" ? sites : ["any"] }),
    ...(former && { keep_access: former === "keep", drop_access: former === "drop" }),
  };
}

/**
 * Rejects if the task fails before it copies data. Returns whether it has passed its checks.
 * @param {Api.Task} task
 */
async function awaitChecks(task) {
  const isChecking = () => task.state === "running" && !task.progress.total;
  for (let polls = 0; polls < POLLS_MAX && isChecking(); polls += 1) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    task = await get(path`/tasks/${task.id}`);
  }
  if (task.state === "failed") throw new Error(sentence(task.progress.message));
  return !isChecking();
}

/**
 * The names in a list, as options.
 * @param {string} list
 */
function useNames(list) {
  return (useList(list).data?.items ?? []).map(({ name }) => [name, name]);
}

/** @param {{ value: string[], onValue: (sites: string[]) => void }} props */
function SiteChoice(props) {
  /** @type {Api.Node[]} */
  const nodes = useList("/nodes").data?.items ?? [];
  const sites = nodes.map((node) => node.data_centre);
  return html`<${Checkboxes} label="Keep copies in" options=${sites} ...${props} />`;
}

/** @param {{ target: string, backup: Api.Backup }} props */
export function Restore({ target, backup }) {
  const form = useForm(restoreValues(backup));
  const { values, bind } = form;
  const classes = [["", "The policy in the backup"], ...useNames("/classes")];
  const tenants = [["", AS_ORIGINAL], [NO_TENANT, "None"], ...useNames("/tenants")];
  const scheme = values.erasure === "off" ? null : values.erasure || backup.erasure;
  const schemes = [["", values.className ? "As in the class" : "As in the backup"], ...SCHEMES];
  const start = async () => {
    const restore = path`/backup-targets/${target}/backups/${backup.id}/restore`;
    const hasBegun = await awaitChecks(await send("POST", restore, specOf(values)));
    if (hasBegun) return `Restoring into ${values.name}.`;
    return "The restore has not begun yet. Latest jobs will show whether it does.";
  };
  const kind = backup.bucket ? "bucket" : backup.share ? "share" : "block";
  const time = backup.taken_at ? ` as it was on ${absoluteTime(backup.taken_at)}` : "";
  const made = kind === "block" ? `disk of ${bytes(backup.size_bytes)}` : kind;
  return html`<${FormDialog} title="Restore ${backup.disk}" action="Restore" wide
    disabled=${backup.state === "damaged" && !values.skipsDamage} onSubmit=${start}>
    <p class="muted">Makes a new ${made} from ${backup.disk}${time}.</p>
    ${
      backup.problem &&
      html`<${Notice} tone="warn">${sentence(backup.problem)}.<//>
        <${Checkbox} label="Restore it with zeros for what it lacks" ...${bind("skipsDamage")} />`
    }
    <${NameField} label="Name of the new disk" maxlength="128" ...${bind("name")} />
    <div class="columns fields">
      <${SelectField} label="Class of service" options=${classes} ...${bind("className")}
        hint=${!values.className && backup.policy && policySummary(backup.policy, scheme)} />
      <${SelectField} label="Erasure coding" options=${schemes} ...${bind("erasure")} />
      <${SelectField} label="Tenant" options=${tenants} ...${bind("tenant")} />
      <${SelectField} label="The original's access" options=${FORMER_ACCESS} ...${bind("former")} />
      <${SelectField} label="Data centres" options=${WHERE} ...${bind("where")} />
    </div>
    ${values.where === "some" && html`<${SiteChoice} ...${bind("sites")} />`}
    <${AccessRules} form=${form} kind=${kind}
      none=${values.former === "drop" ? "Closed" : AS_ORIGINAL}
      hint="Rules that you give here replace all of the original's." />
    <p class="hint">The original's secrets, limits and schedule are not restored.</p>
  <//>`;
}
