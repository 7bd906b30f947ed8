// The dialogs that add, edit and remove a bucket's notification rule, and limit its event queue.

import { FormDialog, confirmAction } from "../components/dialog.js";
import { Checkbox, SelectField, TextField, useForm } from "../components/fields.js";
import { Notice } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { get, path } from "../lib/api.js";
import { EVENT_FAMILIES, eventLabel, withRule } from "../lib/bucket-rules.js";
import { printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */

/**
 * @param {string} bucket
 * @param {Api.NotificationRule | undefined} former
 * @param {Api.NotificationRule | undefined} wanted
 */
async function replaceRule(bucket, former, wanted) {
  /** @type {Api.BucketSettings} */
  const present = await get(path`/buckets/${bucket}/settings`);
  const rules = withRule(present.notifications, former, wanted);
  const what = seen.bucketSettings(bucket, present);
  await sendIf(what, "PUT", path`/buckets/${bucket}/notifications`, { rules });
}

function noDestination() {
  const advice = may("administer")
    ? html`Add one under <a href=${link("destinations")}>Destinations</a>.`
    : "An admin can add one.";
  return html`<${Notice} tone="info">This bucket has no destination to use. ${advice}<//>`;
}

/** @param {{ bucket: Api.BucketDetails, rule?: Api.NotificationRule }} props */
export function EditNotificationRule({ bucket, rule }) {
  const families = Object.keys(EVENT_FAMILIES);
  const { values, bind, set } = useForm({
    id: rule?.id ?? "",
    destination: rule?.destination ?? "",
    events: rule?.events ?? families.slice(0, 1),
    prefix: rule?.prefix ?? "",
    suffix: rule?.suffix ?? "",
  });
  const { data, error } = useList("/destinations");
  /** @type {Api.Destination[]} */
  const all = data?.items ?? [];
  const usable = all.filter(({ tenant }) => !tenant || tenant === bucket.tenant);
  const names = new Set([...usable.map(({ name }) => name), ...(rule ? [rule.destination] : [])]);
  const checkbox = (/** @type {string} */ event) => {
    const others = values.events.filter((other) => other !== event);
    const onValue = (/** @type {boolean} */ isOn) =>
      set({ events: isOn ? [...others, event] : others });
    return html`<${Checkbox} key=${event} label=${eventLabel(event)}
      value=${values.events.includes(event)} onValue=${onValue} />`;
  };
  const save = () =>
    replaceRule(bucket.name, rule, { ...rule, ...values }).then(() => "Saved the rule.");
  return html`<${FormDialog} action="Save rule" onSubmit=${save}
    title=${rule ? "Edit the notification rule" : "Add a notification rule"}
    disabled=${values.events.length === 0}>
    ${error && html`<${Notice} tone="warn">The destinations did not load. ${error.message}<//>`}
    ${data && usable.length === 0 && noDestination()}
    <${SelectField} label="Destination" required ...${bind("destination")}
      options=${[["", "Choose…"], ...[...names].map((name) => [name, name])]} />
    <fieldset class="field">
      <legend>Events</legend>
      <div class="checkboxes">
        ${[...new Set([...families, ...(rule?.events ?? [])])].map(checkbox)}
      </div>
      <p class="hint">Choose at least one. Expired means deleted by a lifecycle rule.</p>
    </fieldset>
    <${TextField} label="Prefix" placeholder="Any" ...${bind("prefix")} />
    <${TextField} label="Suffix" placeholder="Any" ...${bind("suffix")} />
    <${TextField} label="Name" maxlength="255" placeholder="Automatic" ...${bind("id")}
      hint="Events carry it as their configurationId." />
  <//>`;
}

/**
 * @param {string} bucket
 * @param {Api.NotificationRule} rule
 * @param {Api.BucketSettings} settings
 */
export function removeNotificationRule(bucket, rule, settings) {
  const { destination } = rule;
  const isLast = settings.notifications.filter((it) => it.destination === destination).length === 1;
  const fate = isLast ? "are discarded" : "go on waiting, since another rule names it";
  const queued = settings.missing_destinations.includes(destination)
    ? `The destination ${destination} is gone, and the events that wait for it ${fate}.`
    : "Events that are already queued are still delivered.";
  confirmAction({
    title: "Remove this notification rule?",
    action: "Remove rule",
    text: html`<strong>${printable(rule.id ?? "")}</strong><br />
      It causes no more events. ${queued}`,
    onSubmit: () => replaceRule(bucket, rule, undefined).then(() => "Removed the rule."),
  });
}

/** @param {{ bucket: string, settings: Api.BucketSettings }} props */
export function EditQueueLimit({ bucket, settings }) {
  const { values, bind } = useForm({ limit: String(settings.event_queue.limit) });
  const save = async () => {
    const [what, limit] = [seen.bucketSettings(bucket, settings), Number(values.limit)];
    await sendIf(what, "PUT", path`/buckets/${bucket}/event-queue`, { limit });
    return "Saved the limit.";
  };
  return html`<${FormDialog} title="Event queue of ${bucket}" action="Save" onSubmit=${save}>
    <${TextField} label="Maximum events" inputmode="numeric" pattern="[0-9]{1,9}" required
      title="A whole number" ...${bind("limit")}
      hint="While this many wait, changes that would cause an event are refused." />
  <//>`;
}
