// A bucket's endpoints, versioning, policy, lifecycle rules and notifications.

import { useState } from "../vendor/preact-hooks.js";
import { Copyable } from "../components/copy.js";
import { FormDialog, confirmAction, openDialog } from "../components/dialog.js";
import { Select } from "../components/fields.js";
import { Ago, Button, Card, Facts, Notice } from "../components/layout.js";
import { Loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { EditPolicy } from "../dialogs/bucket-policy.js";
import { EditLifecycleRule, RemoveLifecycleRule } from "../dialogs/lifecycle.js";
import * as notification from "../dialogs/notification.js";
import { path } from "../lib/api.js";
import { conditions, deletions, eventLabel } from "../lib/bucket-rules.js";
import { capitalise, count, plural, printable, sentence, shellQuote } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isWritable } from "../lib/labels.js";
import { POLL_MS, SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { View } from "../lib/html.js" */
/** @typedef {{ bucket: Api.BucketDetails, settings: Api.BucketSettings }} Props */

/** @param {Api.BucketDetails} bucket */
function mayEdit(bucket) {
  return may("provision") && isWritable(bucket);
}

/** @param {string[]} texts */
function lines(texts) {
  return texts.map((text) => html`<div>${text}</div>`);
}

/** @param {string[]} texts short ones, which long names in other columns must not squeeze */
function phrases(texts) {
  return html`<div class="whole-words">${lines(texts)}</div>`;
}

/** @param {Parameters<typeof conditions>[0]} rule */
function scope(rule) {
  const all = conditions(rule);
  return all.length > 0 ? lines(all) : "All objects";
}

/**
 * @param {string | null | undefined} id
 * @param {() => void} edit
 * @param {() => void} remove
 */
function ruleActions(id, edit, remove) {
  return html`<${Button} kind="small" icon="edit" label="Edit ${id}" onClick=${edit} />
    <${Button} kind="small danger" icon="trash" label="Remove ${id}" onClick=${remove} />`;
}

/** @param {{ name: string, urls: string[], protocol: "S3" | "Swift" }} props */
function Endpoint({ name, urls, protocol }) {
  const [chosen, choose] = useState("");
  const url = urls.includes(chosen) ? chosen : urls[0];
  const command = `aws --endpoint-url ${shellQuote(url)} s3 ls ${shellQuote(`s3://${name}/`)}`;
  return html`<div class="stack tight">
    <div class="toolbar">
      <h3>${protocol}</h3>
      ${
        urls.length > 1 &&
        html`<${Select} aria-label="${protocol} endpoint" value=${url} onValue=${choose}
          options=${urls.map((one) => [one, one])} />`
      }
    </div>
    <${Copyable} label="the ${protocol} endpoint" text=${url} />
    ${protocol === "S3" && html`<${Copyable} label="the aws command" text=${command} />`}
  </div>`;
}

/** @param {{ bucket: Api.BucketDetails }} props */
export function Endpoints({ bucket: { name } }) {
  const resource = useResource(path`/buckets/${name}/settings`, SLOW_POLL_MS);
  const content = (/** @type {Api.BucketSettings} */ { endpoints }) => {
    const [s3, swift] = ["s3", "swift"].map((wanted) =>
      endpoints.flatMap(({ protocol, url }) => (protocol === wanted ? url : [])),
    );
    return html`<div class="columns endpoints">
      ${
        s3.length > 0
          ? html`<${Endpoint} name=${name} urls=${s3} protocol="S3" />`
          : html`<${Notice} tone="info">
              No running node serves S3. To serve it, set <code>s3.listen</code> in a node's
              configuration file and restart that node.
            <//>`
      }
      ${swift.length > 0 && html`<${Endpoint} name=${name} urls=${swift} protocol="Swift" />`}
    </div>`;
  };
  return html`<${Card} title="Endpoints" summary="A client also needs an access key.">
    <${Loaded} resource=${resource}>${content}<//>
  <//>`;
}

/** @param {Props} props */
function Versioning({ bucket, settings }) {
  const { versioning, object_lock: isLocked } = settings;
  const enabled = versioning !== "enabled";
  const verb = enabled ? "Enable" : "Suspend";
  const text = enabled
    ? `Overwritten and deleted objects then stay as noncurrent versions, and take space until a
      client or a lifecycle rule deletes them. Versioning can be suspended later, but not removed.`
    : `Existing versions stay. An object that is written from now on is lost when it is overwritten
      or deleted.`;
  const ask = () =>
    openDialog(FormDialog, {
      title: `${verb} versioning of ${bucket.name}?`,
      action: verb,
      danger: !enabled,
      children: html`<p>${text}</p>`,
      onSubmit: async () => {
        const what = seen.bucketSettings(bucket.name, settings);
        await sendIf(what, "PUT", path`/buckets/${bucket.name}/versioning`, { enabled });
        return `Versioning is ${enabled ? "enabled" : "suspended"}.`;
      },
    });
  const button = html`<${Button} onClick=${ask}>${verb} versioning<//>`;
  return html`<${Card} title="Versioning" actions=${mayEdit(bucket) && !isLocked && button}
    summary="Keeps objects that are overwritten or deleted.">
    <p>${capitalise(versioning)}.${isLocked && " Object lock needs it, so it stays enabled."}</p>
  <//>`;
}

/** @param {Props} props */
function Policy({ bucket, settings }) {
  const { policy } = settings;
  const edit = () => openDialog(EditPolicy, { bucket: bucket.name, settings });
  const remove = () =>
    confirmAction({
      title: `Remove the policy of ${bucket.name}?`,
      action: "Remove policy",
      text: "The access that it grants ends, and it no longer denies anything.",
      onSubmit: async () => {
        const what = seen.bucketSettings(bucket.name, settings);
        await sendIf(what, "DELETE", path`/buckets/${bucket.name}/policy`);
        return "Removed the policy.";
      },
    });
  const actions = html`
    <${Button} icon="edit" onClick=${edit}>${policy ? "Edit policy" : "Set policy"}<//>
    ${policy && html`<${Button} kind="danger" onClick=${remove}>Remove<//>`}
  `;
  return html`<${Card} title="Bucket policy" summary="Grants or denies access to S3 clients."
    actions=${mayEdit(bucket) && actions}>
    ${policy ? html`<${Copyable} label="the policy" text=${policy} />` : html`<p>None.</p>`}
  <//>`;
}

/** @param {Props} props */
function Lifecycle({ bucket, settings }) {
  const { lifecycle: rules, disabled_lifecycle_rules: disabled } = settings;
  const props = { bucket: bucket.name, settings };
  const add = html`<${Button} icon="plus" onClick=${() => openDialog(EditLifecycleRule, props)}>
    Add rule
  <//>`;
  const actions = (/** @type {Api.LifecycleRule} */ rule) =>
    ruleActions(
      rule.id,
      () => openDialog(EditLifecycleRule, { ...props, rule }),
      () => openDialog(RemoveLifecycleRule, { ...props, rule }),
    );
  const list = table("Lifecycle rules", rules, ({ id }) => id ?? "", [
    { title: "Rule", cell: ({ id }) => printable(id ?? "") },
    { title: "Applies to", kind: "wide", cell: scope },
    { title: "Deletes", kind: "wide", cell: (rule) => phrases(deletions(rule)) },
    mayEdit(bucket) && { title: "Actions", kind: "actions", cell: actions },
  ]);
  return html`<${Card} title="Lifecycle" summary="These rules delete data automatically."
    actions=${mayEdit(bucket) && add}>
    ${
      disabled > 0 &&
      html`<${Notice} tone="info">
        Not shown: ${plural(disabled, "disabled rule")}, which any change of these rules removes.
      <//>`
    }
    ${rules.length > 0 ? list : html`<p>No rules.</p>`}
  <//>`;
}

/** @param {Props} props */
function NotificationRules({ bucket, settings }) {
  const rules = settings.notifications;
  const edit = (/** @type {Api.NotificationRule | undefined} */ rule) => () =>
    openDialog(notification.EditNotificationRule, { bucket, rule });
  const actions = (/** @type {Api.NotificationRule} */ rule) =>
    ruleActions(rule.id, edit(rule), () =>
      notification.removeNotificationRule(bucket.name, rule, settings),
    );
  const list = table("Notification rules", rules, ({ id }) => id ?? "", [
    { title: "Rule", cell: ({ id }) => printable(id ?? "") },
    { title: "Destination", kind: "wide", cell: ({ destination }) => destination },
    { title: "Events", kind: "wide", cell: ({ events }) => phrases(events.map(eventLabel)) },
    { title: "Applies to", kind: "wide", cell: scope },
    mayEdit(bucket) && { title: "Actions", kind: "actions", cell: actions },
  ]);
  const add = html`<${Button} icon="plus" onClick=${edit(undefined)}>Add rule<//>`;
  return html`<${Card} title="Notification rules" actions=${mayEdit(bucket) && add}
    summary="Each posts an event to a destination when an object changes.">
    ${rules.length > 0 ? list : html`<p>No rules.</p>`}
  <//>`;
}

/** @param {Props} props */
function EventQueue({ bucket, settings }) {
  const { queued, limit, oldest, failures } = settings.event_queue;
  const edit = () => openDialog(notification.EditQueueLimit, { bucket: bucket.name, settings });
  return html`<${Card} title="Event queue" summary="Events wait until their destination accepts."
    actions=${mayEdit(bucket) && html`<${Button} icon="edit" onClick=${edit}>Edit limit<//>`}>
    ${
      queued > 0 &&
      queued >= limit &&
      html`<${Notice} tone="bad">The queue is full. Changes that cause an event are refused.<//>`
    }
    ${failures.map(
      ({ destination, reason }) =>
        html`<${Notice} tone="warn">Delivery to ${destination} fails: ${printable(reason)}<//>`,
    )}
    <${Facts} rows=${[
      ["Waiting", plural(queued, "event")],
      ["Limit", count(limit)],
      Boolean(oldest) && ["Oldest", html`<${Ago} time=${oldest} />`],
    ]} />
  <//>`;
}

/**
 * @param {Api.BucketDetails} bucket
 * @param {number} intervalMs
 * @param {((props: Props) => View)[]} cards
 */
function useCards(bucket, intervalMs, cards) {
  const resource = useResource(path`/buckets/${bucket.name}/settings`, intervalMs);
  const content = (/** @type {Api.BucketSettings} */ settings) => html`
    ${settings.warnings
      .filter((text) => !bucket.warnings.includes(text))
      .map((text) => html`<${Notice} tone="warn">${sentence(text)}<//>`)}
    ${cards.map((card) => html`<${card} bucket=${bucket} settings=${settings} />`)}
  `;
  const loaded = html`<${Loaded} resource=${resource}>${content}<//>`;
  return resource.data ? loaded : html`<${Card}>${loaded}<//>`;
}

/** @param {{ bucket: Api.BucketDetails }} props */
export function Configuration({ bucket }) {
  return useCards(bucket, SLOW_POLL_MS, [Versioning, Lifecycle, Policy]);
}

/** @param {{ bucket: Api.BucketDetails }} props */
export function Notifications({ bucket }) {
  return useCards(bucket, POLL_MS, [NotificationRules, EventQueue]);
}
