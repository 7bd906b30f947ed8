// The card and the dialog of alerts by mail.

import { FormDialog, confirmAction, openDialog } from "../components/dialog.js";
import { Segments, TextField, useForm } from "../components/fields.js";
import { Ago, Button, Card, Facts, Notice } from "../components/layout.js";
import { Loaded } from "../components/states.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const MAIL = "/alerts/mail";
const SECURITIES = { starttls: "STARTTLS", tls: "TLS", none: "None" };

/** @param {{ mail: Api.Mail }} props */
function SetMail({ mail }) {
  const { settings } = mail;
  const { values, bind } = useForm({
    to: settings?.to.join(", ") ?? "",
    from: settings?.from ?? "",
    server: settings?.server ?? "",
    security: settings?.security ?? "starttls",
    user: settings?.user ?? "",
    password: "",
  });
  const { to, from, server, security, user, password } = values;
  const save = async () => {
    const login = user && security !== "none" && { user, password };
    const recipients = to.split(/[\s,;]+/).filter(Boolean);
    const body = { to: recipients, from, server: server.trim(), security, ...login };
    await sendIf(seen.mail(mail), "PUT", MAIL, body);
    return "Saved. The present alerts are mailed within seconds.";
  };
  return html`<${FormDialog} title="Mail alerts" action="Save" onSubmit=${save}>
    <${TextField} label="Recipients" required hint="Separated by commas." ...${bind("to")} />
    <${TextField} label="Sender" type="email" required ...${bind("from")} />
    <${TextField} label="SMTP server" required placeholder="HOST:PORT" ...${bind("server")} />
    <${Segments} label="Security" options=${Object.entries(SECURITIES)} ...${bind("security")} />
    ${
      security !== "none" &&
      html`<div class="columns fields">
        <${TextField} label="User" ...${bind("user")} />
        <${TextField} label="Password" type="password" autocomplete="new-password"
          required=${user !== ""} ...${bind("password")} />
      </div>`
    }
  <//>`;
}

/** @param {Api.Mail} mail */
function stop(mail) {
  confirmAction({
    title: "Stop mailing alerts?",
    action: "Stop",
    text: "The cluster forgets the recipients and the password.",
    onSubmit: () =>
      sendIf(seen.mail(mail), "DELETE", MAIL).then(() => "Alerts are no longer mailed."),
  });
}

/** @param {Api.Mail} mail */
function state({ settings, delivered_at: delivered, error }) {
  if (!settings) return html`<p class="muted">None is sent.</p>`;
  return html`
    ${error && html`<${Notice} tone="warn">The last delivery failed: ${error}<//>`}
    <${Facts} rows=${[
      ["Sends to", settings.to.join(", ")],
      ["Through", settings.server],
      ["Last delivered", delivered ? html`<${Ago} time=${delivered} />` : "Never"],
    ]} />
  `;
}

export function AlertMail() {
  /** @type {Resource<Api.Mail>} */
  const mail = useResource(MAIL);
  const actions = (/** @type {Api.Mail} */ shown) => html`
    <${Button} onClick=${() => openDialog(SetMail, { mail: shown })}>
      ${shown.settings ? "Change mail" : "Set up mail"}
    <//>
    ${shown.settings && html`<${Button} kind="danger" onClick=${() => stop(shown)}>Stop<//>`}
  `;
  return html`<${Card} title="Mail" summary="A message when an alert starts or clears."
    actions=${may("administer") && mail.data && actions(mail.data)}>
    <${Loaded} resource=${mail}>${state}<//>
  <//>`;
}
