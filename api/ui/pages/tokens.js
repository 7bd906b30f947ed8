// What gives access to the cluster: access tokens, the CLI's credentials, hosts' certificates, and
// join tokens.

import { FormDialog, confirmAction, openDialog } from "../components/dialog.js";
import { Checkbox, useForm } from "../components/fields.js";
import { Ago, Badge, Button, Card, Page, lastUse, statusBadge } from "../components/layout.js";
import { withNodeName } from "../components/node-names.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { suspendedState } from "../components/suspended.js";
import { table, twoLines } from "../components/table.js";
import { CreateCredential } from "../dialogs/credential.js";
import { CreateToken } from "../dialogs/token.js";
import { path, send, withQuery } from "../lib/api.js";
import { capitalise } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may, session } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List, Pages } from "../components/pager.js" */

/**
 * @param {string} name
 * @param {string} target the path to delete
 * @param {string} text the consequence
 */
function revokeButton(name, target, text) {
  const onSubmit = async () => {
    await send("DELETE", target);
    return `Revoked ${name}.`;
  };
  const ask = () => confirmAction({ title: `Revoke ${name}?`, action: "Revoke", text, onSubmit });
  return html`<${Button} kind="small danger" label="Revoke ${name}" onClick=${ask}>Revoke<//>`;
}

/** @param {{ token: Api.Token, isOwn: boolean }} props */
function RevokeToken({ token, isOwn }) {
  const { name } = token;
  const { values, bind } = useForm({ deletesKeys: false });
  const revoke = async () => {
    const query = { delete_keys: values.deletesKeys ? "true" : undefined };
    await sendIf(seen.token(token), "DELETE", withQuery(path`/tokens/${name}`, query));
    return `Revoked ${name}.`;
  };
  const text = isOwn
    ? "You are signed in with this token, and will be signed out."
    : "Whoever uses it loses access. This cannot be undone.";
  return html`<${FormDialog} title="Revoke ${name}?" action="Revoke" danger onSubmit=${revoke}>
    <p>${text}</p>
    <${Checkbox} label="Delete the access keys that it created" ...${bind("deletesKeys")}
      hint="Otherwise they go on working." />
  <//>`;
}

/** @param {{ state: Api.Validity }} item */
function validity({ state }) {
  return statusBadge({ tone: state === "valid" ? "ok" : "neutral", label: capitalise(state) });
}

/**
 * @param {Api.SuspendedKind} kind
 * @param {Api.Credential | Api.HostCertificate} one
 */
function certificateState(kind, one) {
  return one.state === "suspended" ? suspendedState(kind, one.name, one.serial) : validity(one);
}

/** @param {List<Api.Token>} tokens */
function tokenTable({ items }) {
  if (items.length === 0) return html`<${Empty} icon="key" title="No tokens yet" />`;
  const isOwn = (/** @type {Api.Token} */ { name }) => name === session.value.identity?.name;
  const expiry = (/** @type {Api.Token} */ { name, expired, suspended, expires_at: time }) => {
    if (suspended) return suspendedState("token", name, name);
    if (expired) return html`<${Badge} tone="warn">Expired<//>`;
    return time ? html`<${Ago} time=${time} />` : "Never";
  };
  const revoke = (/** @type {Api.Token} */ token) => {
    const ask = () => openDialog(RevokeToken, { token, isOwn: isOwn(token) });
    return html`<${Button} kind="small danger" label="Revoke ${token.name}" onClick=${ask}>
      Revoke
    <//>`;
  };
  return table("Access tokens", items, ({ name }) => name, [
    { title: "Name", cell: (one) => html`${one.name} ${isOwn(one) && html`<${Badge}>You<//>`}` },
    { title: "Role", cell: ({ role, tenant }) => twoLines(capitalise(role), tenant) },
    { title: "Expires", cell: expiry },
    { title: "Last used", cell: lastUse },
    {
      title: "Created",
      kind: "minor",
      cell: (token) =>
        twoLines(html`<${Ago} time=${token.created_at} />`, withNodeName(token.created_by)),
    },
    { title: "Actions", kind: "actions", cell: revoke },
  ]);
}

/** @param {Api.Credential[]} credentials */
function credentialTable(credentials) {
  const revoke = (/** @type {Api.Credential} */ { name, serial, state }) =>
    state !== "revoked" &&
    revokeButton(name, path`/credentials/${serial}`, "A CLI that uses it loses access.");
  return table("CLI credentials", credentials, ({ serial }) => serial, [
    { title: "Name", cell: ({ name, serial }) => twoLines(name, serial) },
    { title: "Role", cell: ({ role }) => capitalise(role) },
    { title: "State", cell: (one) => certificateState("credential", one) },
    { title: "Expires", cell: ({ expires }) => html`<${Ago} time=${expires} />` },
    { title: "Actions", kind: "actions", cell: revoke },
  ]);
}

/** @param {List<Api.HostCertificate>} certificates */
function hostTable({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="key" title="No host certificates">
      <code>hedgerow cluster host-certificate create NAME</code> writes a host's files.
    <//>`;
  }
  const revoke = (/** @type {Api.HostCertificate} */ { name, serial, state }) =>
    state !== "revoked" &&
    revokeButton(name, path`/host-certificates/${serial}`, "Its connections end at once.");
  return table("Host certificates", items, ({ serial }) => serial, [
    { title: "Host", cell: ({ name, serial }) => twoLines(name, serial) },
    { title: "Tenant", cell: ({ tenant }) => tenant ?? "None" },
    { title: "State", cell: (one) => certificateState("host_certificate", one) },
    { title: "Expires", cell: ({ expires }) => html`<${Ago} time=${expires} />` },
    { title: "Actions", kind: "actions", cell: revoke },
  ]);
}

/** @param {Api.JoinToken[]} tokens */
function joinTable(tokens) {
  const revoke = (/** @type {Api.JoinToken} */ { id, state }) =>
    state === "valid" && revokeButton(id, path`/join-tokens/${id}`, "No server can join with it.");
  return table("Join tokens", tokens, ({ id }) => id, [
    {
      title: "Id",
      cell: (token) => twoLines(html`<code>${token.id}</code>`, withNodeName(token.created_by)),
    },
    { title: "State", cell: (token) => twoLines(validity(token), token.used_by) },
    { title: "Expires", cell: ({ expires }) => html`<${Ago} time=${expires} />` },
    { title: "Actions", kind: "actions", cell: revoke },
  ]);
}

export function Tokens() {
  const tokens = usePages("/tokens", {}, SLOW_POLL_MS);
  const add = html`<${Button} kind="primary" icon="plus"
    onClick=${() => openDialog(CreateToken, {})}>
    Create token
  <//>`;
  return html`<${Page} title="Tokens" summary="Access to this console and to the REST API."
    actions=${add}>
    <${Card}><${Loaded} resource=${tokens}>${tokenTable}<//>${tokens.pager}<//>
  <//>`;
}

function HostCertificates() {
  /** @type {Pages<Api.HostCertificate>} */
  const hosts = usePages("/host-certificates", {}, SLOW_POLL_MS);
  return html`<${Card} title="Host certificates"
    summary="For NBD and NFS over TLS. They grant nothing else.">
    <${Loaded} resource=${hosts}>${hostTable}<//>${hosts.pager}
  <//>`;
}

function AllCredentials() {
  /** @type {Pages<Api.Credential>} */
  const credentials = usePages("/credentials", {}, SLOW_POLL_MS);
  /** @type {Pages<Api.JoinToken>} */
  const joins = usePages("/join-tokens", {}, SLOW_POLL_MS);
  const add = html`<${Button} kind="primary" icon="plus"
    onClick=${() => openDialog(CreateCredential, {})}>
    Create credential
  <//>`;
  const list = (/** @type {List<Api.Credential>} */ { items }) =>
    items.length > 0
      ? credentialTable(items)
      : html`<${Empty} icon="key" title="No credentials">
          They need a cluster with TLS: see <code>hedgerow cluster secure --help</code>.
        <//>`;
  return html`<${Page} title="Credentials" summary="Certificates for the CLI and for hosts."
    actions=${add}>
    <${Card}><${Loaded} resource=${credentials}>${list}<//>${credentials.pager}<//>
    <${HostCertificates} />
    ${
      !!joins.data?.items.length &&
      html`<${Card} title="Join tokens" summary="Each lets one server join the cluster.">
      ${joinTable(joins.data.items)}${joins.pager}
    <//>`
    }
  <//>`;
}

/** An operator gets only hosts' certificates: a credential or join token would widen its role. */
export function Credentials() {
  if (may("administer")) return html`<${AllCredentials} />`;
  return html`<${Page} title="Credentials"
    summary="Certificates for hosts. Only an admin manages those for the CLI.">
    <${HostCertificates} />
  <//>`;
}
