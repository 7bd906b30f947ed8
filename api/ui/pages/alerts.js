// The active alerts, their history, and who is told of them.

import { FormDialog, confirmAction, openDialog } from "../components/dialog.js";
import { TextField, useForm } from "../components/fields.js";
import { Icon } from "../components/icon.js";
import { Ago, Badge, Button, Card, Facts, Notice, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { absoluteTime, duration, sentence, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";
import { AlertMail } from "./alert-mail.js";
import { SetSilence, Silences } from "./alert-silences.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const WEBHOOK = "/alerts/webhook";

/** @param {string} kind */
function titleOf(kind) {
  if (kind === "io_blocked") return "I/O blocked";
  return kind === "under_replicated" ? "Under-replicated" : words(kind);
}

/** @param {Api.Severity} severity */
const toneOf = (severity) => (severity === "critical" ? "bad" : "warn");

/**
 * @param {string} runbook its path in the manual
 * @param {string} text
 */
function runbookLink(runbook, text) {
  const { href } = new URL(`../../manual/${runbook}`, import.meta.url);
  return html`<a href=${href} target="_blank" rel="noopener">${text}</a>`;
}

/** @param {Api.FiringAlert} alert */
function firingEntry(alert) {
  const { id, kind, severity, message, started_at: started, silenced_until: until } = alert;
  const tone = toneOf(severity);
  return html`<li key=${id} class=${tone}>
    <${Icon} name=${tone} />
    <div class="grow">
      <div class="spread">
        <strong>${titleOf(kind)}</strong><${Badge} tone=${tone}>${words(severity)}<//>
      </div>
      <div class="muted small">${withCommands(sentence(message))}</div>
      <div class="row small">
        ${started && html`<span class="muted">Started <${Ago} time=${started} /></span>`}
        ${runbookLink(alert.runbook, "Runbook")}
        ${until && html`<${Badge}>Silenced until ${absoluteTime(until)}<//>`}
        ${
          !until &&
          may("operate") &&
          html`<${Button} kind="small" label="Silence ${id}"
            onClick=${() => openDialog(SetSilence, { alert })}>Silence<//>`
        }
      </div>
    </div>
  </li>`;
}

/** @param {{ items: Api.FiringAlert[] }} alerts */
export function alertList({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="ok" tone="ok" title="No alerts">Nothing needs your attention.<//>`;
  }
  return html`<ul class="list">${items.map(firingEntry)}</ul>`;
}

/** @param {{ items: Api.LoggedAlert[] }} history */
function historyTable({ items }) {
  if (items.length === 0) return html`<p class="muted">No alert has fired.</p>`;
  const described = (/** @type {Api.LoggedAlert} */ { id, message, runbook }) => {
    const title = titleOf(id.split(":")[0]);
    const heading = runbook ? runbookLink(runbook, title) : title;
    return twoLines(heading, withCommands(sentence(message)));
  };
  return table("History", items, (one) => one.started_at + one.id, [
    { title: "Alert", cell: described },
    {
      title: "Severity",
      cell: ({ severity }) => html`<${Badge} tone=${toneOf(severity)}>${words(severity)}<//>`,
    },
    { title: "Started", cell: (one) => absoluteTime(one.started_at) },
    {
      title: "Lasted",
      cell: (one) => (one.ended_at ? duration(one.duration_seconds ?? 0) : "Still firing"),
    },
  ]);
}

/** @param {{ webhook: Api.Webhook }} props */
function SetWebhook({ webhook }) {
  const { values, bind } = useForm({ url: "" });
  const save = async () => {
    await sendIf(seen.webhook(webhook), "PUT", WEBHOOK, values);
    return "Saved the webhook.";
  };
  return html`<${FormDialog} title="Set the webhook" action="Save" onSubmit=${save}>
    <${TextField} label="URL" type="url" required placeholder="https://" ...${bind("url")}
      hint="Only its host is shown afterwards, since the rest may hold a key." />
  <//>`;
}

/** @param {Api.Webhook} webhook */
function removeWebhook(webhook) {
  confirmAction({
    title: "Remove the webhook?",
    action: "Remove",
    text: "Alerts will no longer be posted.",
    onSubmit: () =>
      sendIf(seen.webhook(webhook), "DELETE", WEBHOOK).then(() => "Removed the webhook."),
  });
}

/** @param {Api.Webhook} webhook */
function webhookState({ url, delivered_at: delivered, error }) {
  if (!url) return html`<p class="muted">None is set.</p>`;
  return html`
    ${error && html`<${Notice} tone="warn">The last delivery failed: ${error}<//>`}
    <${Facts} rows=${[
      ["Sends to", url],
      ["Last delivered", delivered ? html`<${Ago} time=${delivered} />` : "Never"],
    ]} />
  `;
}

export function Alerts() {
  const alerts = usePages("/alerts");
  const history = usePages("/alerts/history");
  /** @type {Resource<Api.Webhook>} */
  const webhook = useResource(WEBHOOK);
  const actions = (/** @type {Api.Webhook} */ shown) => html`
    <${Button} onClick=${() => openDialog(SetWebhook, { webhook: shown })}>
      ${shown.url ? "Change" : "Set webhook"}
    <//>
    ${shown.url && html`<${Button} kind="danger" onClick=${() => removeWebhook(shown)}>Remove<//>`}
  `;
  return html`<${Page} title="Alerts" summary="An alert clears by itself when its cause is gone.">
    <${Card}><${Loaded} resource=${alerts}>${alertList}<//>${alerts.pager}<//>
    <${Silences} />
    <${Card} title="Webhook" summary="Receives a POST when an alert starts or clears."
      actions=${may("administer") && webhook.data && actions(webhook.data)}>
      <${Loaded} resource=${webhook}>${webhookState}<//>
    <//>
    <${AlertMail} />
    <${Card} title="History">
      <${Loaded} resource=${history}>${historyTable}<//>${history.pager}
    <//>
  <//>`;
}
