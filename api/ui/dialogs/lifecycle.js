// The dialogs that add, edit and remove a bucket's lifecycle rule.
//
// Invariant: disabled rules, which any change removes, go only after the user has been warned.

import { useState } from "../vendor/preact-hooks.js";
import { FormDialog } from "../components/dialog.js";
import { Checkbox, SelectField, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { get, path } from "../lib/api.js";
import { conditions, withRule } from "../lib/bucket-rules.js";
import { plural, printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {{ bucket: string, settings: Api.BucketSettings, rule?: Api.LifecycleRule }} Props */

const COUNT = { inputmode: "numeric", pattern: "[1-9][0-9]{0,8}", title: "A whole number from 1" };
/** A rule takes only one of these. */
const EXPIRIES = Object.entries({
  never: "Keep them",
  days: "Delete them at an age",
  date: "Delete them from a date on",
  markers: "Remove only delete markers without versions",
});

/**
 * The warning about disabled rules, and the function that replaces `rule` with another or none.
 * @param {Props} props
 */
function useLifecycle({ bucket, settings, rule }) {
  const [disabled, setDisabled] = useState(settings.disabled_lifecycle_rules);
  const replace = async (/** @type {Api.LifecycleRule | undefined} */ wanted) => {
    /** @type {Api.BucketSettings} */
    const present = await get(path`/buckets/${bucket}/settings`);
    const rules = withRule(present.lifecycle, rule, wanted);
    if (present.disabled_lifecycle_rules > disabled) {
      setDisabled(present.disabled_lifecycle_rules);
      throw new Error("A disabled rule was stored meanwhile. Confirm again to remove it.");
    }
    const what = seen.bucketSettings(bucket, present);
    await sendIf(what, "PUT", path`/buckets/${bucket}/lifecycle`, { rules });
  };
  const warning =
    disabled > 0 &&
    html`<${Notice} tone="warn">
      This also removes ${plural(disabled, "disabled rule")} that an S3 client has stored.
    <//>`;
  return { warning, replace };
}

/** @param {Api.LifecycleRule} rule */
function formValues({ days, date, lone_markers: markers, ...rule }) {
  return {
    id: rule.id ?? "",
    prefix: rule.prefix ?? "",
    expiry: (days && "days") || (date && "date") || (markers && "markers") || "never",
    days: String(days ?? ""),
    date: date?.slice(0, 10) ?? "",
    old: String(rule.noncurrent_days ?? ""),
    kept: String(rule.noncurrent_kept || ""),
    uploads: String(rule.upload_days ?? ""),
  };
}

/**
 * @param {ReturnType<typeof formValues>} values
 * @returns {Api.LifecycleRule}
 */
function editedFields({ id, prefix, expiry, days, date, old, kept, uploads }) {
  return {
    id,
    prefix,
    days: expiry === "days" ? Number(days) : null,
    date: expiry === "date" ? `${date}T00:00:00Z` : null,
    lone_markers: expiry === "markers",
    noncurrent_days: old ? Number(old) : null,
    noncurrent_kept: old ? Number(kept) : 0,
    upload_days: uploads ? Number(uploads) : null,
  };
}

/** @param {Props} props */
export function EditLifecycleRule(props) {
  const { rule, settings } = props;
  const { warning, replace } = useLifecycle(props);
  const { values, bind } = useForm({ ...formValues(rule ?? {}), isForAll: false });
  const others = conditions({ ...rule, prefix: "" });
  const empties = (/** @type {Api.LifecycleRule} */ one) =>
    Boolean(one.days || one.date) && conditions(one).length === 0;
  const expires = values.expiry === "days" || values.expiry === "date";
  const asks = expires && !values.prefix && others.length === 0 && !empties(rule ?? {});
  const save = () => replace({ ...rule, ...editedFields(values) }).then(() => "Saved the rule.");
  const outcome =
    settings.versioning === "enabled"
      ? "A deleted object stays as a noncurrent version; deleting that cannot be undone."
      : "That cannot be undone.";
  return html`<${FormDialog} title=${rule ? "Edit the lifecycle rule" : "Add a lifecycle rule"}
    action="Save rule" wide onSubmit=${save}>
    <${Notice} tone="warn">This rule deletes data, also data that is already here. ${outcome}<//>
    ${warning}
    <div class="columns fields">
      <${TextField} label="Name" maxlength="255" placeholder="Automatic" ...${bind("id")} />
      <${TextField} label="Prefix" placeholder="All objects" ...${bind("prefix")} />
    </div>
    ${others.length > 0 && html`<p class="hint">These conditions stay: ${others.join("; ")}.</p>`}
    <div class="columns fields">
      <${SelectField} label="Current objects" options=${EXPIRIES} ...${bind("expiry")} />
      ${
        values.expiry === "days" &&
        html`<${TextField} label="Age in days" required ...${COUNT} ...${bind("days")} />`
      }
      ${
        values.expiry === "date" &&
        html`<${TextField} label="Date (UTC)" type="date" max="9999-12-31" required
          hint="From then on, new objects are deleted too." ...${bind("date")} />`
      }
    </div>
    <div class="columns fields">
      <${TextField} label="Delete noncurrent versions after (days)" placeholder="Never"
        ...${COUNT} ...${bind("old")} />
      ${
        values.old &&
        html`<${TextField} label="Newest noncurrent versions to keep" placeholder="None"
          ...${COUNT} ...${bind("kept")} />`
      }
    </div>
    <${TextField} label="Abort unfinished uploads after (days)" placeholder="Never"
      ...${COUNT} ...${bind("uploads")} />
    ${
      asks &&
      html`<${Checkbox} label="Apply this to every object of the bucket" required
        ...${bind("isForAll")} />`
    }
  <//>`;
}

/** @param {Props} props */
export function RemoveLifecycleRule(props) {
  const { warning, replace } = useLifecycle(props);
  return html`<${FormDialog} title="Remove this lifecycle rule?" action="Remove rule" danger
    onSubmit=${() => replace(undefined).then(() => "Removed the rule.")}>
    <p>
      <strong>${printable(props.rule?.id ?? "")}</strong><br />
      It deletes nothing more. What it has deleted does not come back.
    </p>
    ${warning}
  <//>`;
}
