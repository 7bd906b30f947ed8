// The active alerts, and who is told of them.

import { FormDialog, confirmAction, openDialog } from "../components/dialog.js";
import { TextField, useForm } from "../components/fields.js";
import { Icon } from "../components/icon.js";
import { Ago, Badge, Button, Card, Facts, Notice, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { send } from "../lib/api.js";
import { capitalise, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { may } from "../lib/session.js";
import { AlertMail } from "./alert-mail.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const WEBHOOK = "/alerts/webhook";

/** @param {Api.AlertKind} kind */
function titleOf(kind) {
  if (kind === "io_blocked") return "I/O blocked";
  return kind === "under_replicated" ? "Under-replicated" : words(kind);
}

/** @param {{ items: Api.Alert[] }} alerts */
export function alertList({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="ok" tone="ok" title="No alerts">Nothing needs your attention.<//>`;
  }
  const entry = (/** @type {Api.Alert} */ { id, kind, severity, message }) => {
    const tone = severity === "critical" ? "bad" : "warn";
    return html`<li key=${id} class=${tone}>
      <${Icon} name=${tone} />
      <div class="grow">
        <div class="spread">
          <strong>${titleOf(kind)}</strong><${Badge} tone=${tone}>${words(severity)}<//>
        </div>
        <div class="muted small">${capitalise(message)}</div>
      </div>
    </li>`;
  };
  return html`<ul class="list">${items.map(entry)}</ul>`;
}

function SetWebhook() {
  const { values, bind } = useForm({ url: "" });
  const save = async () => {
    await send("PUT", WEBHOOK, values);
    return "Saved the webhook.";
  };
  return html`<${FormDialog} title="Set the webhook" action="Save" onSubmit=${save}>
    <${TextField} label="URL" type="url" required placeholder="https://" ...${bind("url")}
      hint="Only its host is shown afterwards, since the rest may hold a key." />
  <//>`;
}

function removeWebhook() {
  confirmAction({
    title: "Remove the webhook?",
    action: "Remove",
    text: "Alerts will no longer be posted.",
    onSubmit: () => send("DELETE", WEBHOOK).then(() => "Removed the webhook."),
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
  /** @type {Resource<Api.Webhook>} */
  const webhook = useResource(WEBHOOK);
  const isSet = Boolean(webhook.data?.url);
  const actions = html`
    <${Button} onClick=${() => openDialog(SetWebhook, {})}>${isSet ? "Change" : "Set webhook"}<//>
    ${isSet && html`<${Button} kind="danger" onClick=${removeWebhook}>Remove<//>`}
  `;
  return html`<${Page} title="Alerts" summary="An alert clears by itself when its cause is gone.">
    <${Card}><${Loaded} resource=${alerts}>${alertList}<//>${alerts.pager}<//>
    <${Card} title="Webhook" summary="Receives a POST when an alert starts or clears."
      actions=${may("administer") && actions}>
      <${Loaded} resource=${webhook}>${webhookState}<//>
    <//>
    <${AlertMail} />
  <//>`;
}
