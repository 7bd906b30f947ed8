// The dialogs that pair this cluster with another, and change or remove a peer.

import { Dialog, FormDialog, closeDialog, openDialog } from "../components/dialog.js";
import { Checkbox, NameField, TextField, useForm } from "../components/fields.js";
import { Button } from "../components/layout.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { QuantityField, RATE_UNITS, quantity, valueOf } from "../components/quantity.js";
import { path, send, withQuery } from "../lib/api.js";
import { changes } from "../lib/changes.js";
import { absoluteTime } from "../lib/format.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";
import { ShowSecret } from "./secret.js";

/** @import * as Api from "hedgerow-api" */

const NAME_HINT = "What this cluster calls the other one.";
const ADDRESS_HINT = "HOST:PORT, with commas. Leave it empty for those of the proxy nodes.";

/** @param {string} text */
function addressesIn(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

export function PairFirst() {
  return html`<${Dialog} title="A mirror needs a peer">
    <div class="dialog-body">
      <p>A mirror keeps its copies in a second cluster, and none is paired with this one yet.</p>
      <p>Invite a peer in one cluster, and add a peer with that token in the other.</p>
    </div>
    <footer>
      <${Button} onClick=${closeDialog}>Cancel<//>
      <${Button} onClick=${() => openDialog(AddPeer, {})}>Add peer<//>
      <${Button} kind="primary" onClick=${() => openDialog(InvitePeer, {})}>Invite<//>
    </footer>
  <//>`;
}

export function InvitePeer() {
  const { values, bind } = useForm({ name: "", addresses: "" });
  const invite = async () => {
    const addresses = addressesIn(values.addresses);
    /** @type {Api.PeerToken} */
    const issued = await send("POST", path`/peers/${values.name}/invite`, { addresses });
    openDialog(ShowSecret, {
      title: `Add a peer with this token at ${values.name}`,
      text: `The token works once, until ${absoluteTime(issued.expires)}.`,
      label: "the token",
      secret: issued.token,
    });
  };
  return html`<${FormDialog} title="Invite a peer" action="Create token" onSubmit=${invite}>
    <p>The token lets one other cluster pair with this one. Both must require TLS.</p>
    <${NameField} hint=${NAME_HINT} ...${bind("name")} />
    <${TextField} label="This cluster's addresses" hint=${ADDRESS_HINT} ...${bind("addresses")} />
  <//>`;
}

export function AddPeer() {
  const { values, bind } = useForm({ name: "", token: "", addresses: "" });
  const add = async () => {
    await send("POST", "/peers", { ...values, addresses: addressesIn(values.addresses) });
    return `Paired with ${values.name}.`;
  };
  return html`<${FormDialog} title="Add a peer" action="Pair" onSubmit=${add}>
    <${NameField} hint=${NAME_HINT} ...${bind("name")} />
    <${TextField} label="Token" required rows=${3} hint="From the other cluster's invitation."
      ...${bind("token")} />
    <${TextField} label="This cluster's addresses" hint=${ADDRESS_HINT} ...${bind("addresses")} />
  <//>`;
}

/** @param {{ peer: Api.Peer }} props */
export function EditPeer({ peer }) {
  const initial = {
    bandwidth: quantity(peer.bandwidth, RATE_UNITS),
    addresses: peer.fixed_addresses ? peer.addresses.join(", ") : "",
    class: peer.class ?? "",
    tenant: peer.tenant ?? "",
    prefix: peer.prefix,
  };
  const { values, bind } = useForm(initial);
  const classes = useList("/classes");
  const tenants = useList("/tenants");
  /** @type {(form: typeof initial) => Api.PeerChange} */
  const settings = (form) => ({
    bandwidth: valueOf(form.bandwidth),
    addresses: addressesIn(form.addresses),
    class: form.class || null,
    tenant: form.tenant || null,
    prefix: form.prefix,
  });
  const save = async () => {
    const change = changes(settings(initial), settings(values));
    await sendIf(seen.peer(peer), "PATCH", path`/peers/${peer.name}`, change);
    return `Changed ${peer.name}.`;
  };
  return html`<${FormDialog} title="Edit ${peer.name}" action="Save" onSubmit=${save}>
    <${QuantityField} label="Bandwidth" hint="The lower of both clusters' limits applies."
      ...${bind("bandwidth")} />
    <${TextField} label="Its addresses" hint=${ADDRESS_HINT} ...${bind("addresses")} />
    <p>For standby disks that are created here from now on:</p>
    <${NameChoice} label="Class" list=${classes} none="None" ...${bind("class")} />
    <${NameChoice} label="Tenant" list=${tenants} none="None" ...${bind("tenant")}
      hint="Existing standbys of the former tenant follow too, and lose their access rules." />
    <${TextField} label="Name prefix" ...${bind("prefix")} />
  <//>`;
}

/** @param {{ peer: Api.Peer }} props */
export function RemovePeer({ peer }) {
  const { name } = peer;
  const { values, bind } = useForm({ force: false });
  const remove = () =>
    sendIf(seen.peer(peer), "DELETE", withQuery(path`/peers/${name}`, values)).then(
      () => `Removed ${name}.`,
    );
  return html`<${FormDialog} title="Remove ${name}?" action="Remove peer" danger onSubmit=${remove}>
    <p>That cluster can read nothing more. It keeps the copies that it has.</p>
    <${Checkbox} label="Even if it has mirrors" ...${bind("force")}
      hint="They stop until the same cluster is paired again." />
  <//>`;
}
