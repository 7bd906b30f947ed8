// The access keys of S3 and Swift.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Ago, Badge, Button, Card, Page, lastUse } from "../components/layout.js";
import { withNodeName } from "../components/node-names.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { suspendedState } from "../components/suspended.js";
import { table, twoLines } from "../components/table.js";
import { CreateKey, ShowKey } from "../dialogs/key.js";
import { path } from "../lib/api.js";
import { UNKNOWN, printable } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** A key's details have the others. */
const SCOPES_SHOWN = 3;

function addButton() {
  return (
    may("provision") &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(CreateKey, {})}>
      Create key
    <//>`
  );
}

/** @param {Api.AccessKey} key */
function deleteButton(key) {
  const { id, name } = key;
  const ask = () =>
    confirmAction({
      title: `Delete ${name}?`,
      action: "Delete key",
      text: "Its clients lose access, and its presigned URLs stop working. This cannot be undone.",
      onSubmit: () =>
        sendIf(seen.key(key), "DELETE", path`/keys/${id}`).then(() => `Deleted ${name}.`),
    });
  return html`<${Button} kind="small danger" label="Delete ${name}" onClick=${ask}>Delete<//>`;
}

/** @param {Api.AccessKey} key */
function access(key) {
  const { name, buckets, policy, issuer } = key;
  const isLimited = buckets.length > 0 || policy;
  const more = buckets.length - SCOPES_SHOWN;
  const scopes = buckets.slice(0, SCOPES_SHOWN).map(printable).join(", ");
  const limits = [
    scopes && `Only ${scopes}${more > 0 ? ` and ${more} more` : ""}`,
    policy && "Has a policy",
    issuer && `Role for ${issuer}`,
  ].filter(Boolean);
  const show = () => openDialog(ShowKey, { accessKey: key });
  return html`
    <div class="row">
      ${key.read_only ? "Read-only" : isLimited ? "Limited" : "Full"}
      ${
        limits.length > 0 &&
        html`<${Button} kind="small" label="Details of ${name}" onClick=${show}>Details<//>`
      }
    </div>
    ${limits.map((text) => html`<div class="muted small clamp">${text}</div>`)}
  `;
}

/** @param {Api.AccessKey} key */
function expiry({ name, id, expires, suspended }) {
  const isLive = !expires || Date.parse(expires) > Date.now();
  if (suspended && isLive) return suspendedState("access_key", name, id);
  if (!expires) return "Never";
  const time = html`<${Ago} time=${expires} />`;
  if (isLive) return time;
  return twoLines(html`<${Badge} tone="bad">Expired<//>`, time);
}

/** @param {List<Api.AccessKey>} keys */
function keyTable({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="key" title="No access keys yet" action=${addButton()}>
      An S3 or Swift client needs one.
    <//>`;
  }
  return table("Access keys", items, ({ id }) => id, [
    { title: "Name", cell: ({ name, id }) => twoLines(name, html`<code>${id}</code>`) },
    { title: "Tenant", cell: ({ tenant }) => tenant ?? UNKNOWN },
    { title: "Expires", cell: expiry },
    { title: "Last used", cell: lastUse },
    { title: "Access", kind: "wide", cell: access },
    { title: "Class", kind: "minor", cell: (key) => key.class ?? UNKNOWN },
    {
      title: "Created",
      kind: "minor",
      cell: (key) =>
        twoLines(html`<${Ago} time=${key.created_at} />`, withNodeName(key.created_by)),
    },
    may("provision") && { title: "Actions", kind: "actions", cell: deleteButton },
  ]);
}

export function Keys() {
  const keys = usePages("/keys", {}, SLOW_POLL_MS);
  return html`<${Page} title="Access keys" actions=${addButton()}
    summary="Each opens one tenant's buckets over S3 and Swift.">
    <${Card}><${Loaded} resource=${keys}>${keyTable}<//>${keys.pager}<//>
  <//>`;
}
