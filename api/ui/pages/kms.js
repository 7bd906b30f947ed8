// The key service: the master keys in use, each node's access to them, and their rotation.

import { FormDialog, openDialog } from "../components/dialog.js";
import { Checkbox, TextField, useForm } from "../components/fields.js";
import { Button, Card, Facts, Notice, Page, statusBadge } from "../components/layout.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { send } from "../lib/api.js";
import { UNKNOWN, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Status } from "../lib/labels.js" */
/** @import { Resource } from "../lib/resource.js" */

/** @type {Record<Api.KmsNodeState, Status>} */
const STATES = {
  ok: { tone: "ok", label: "OK" },
  untried: { tone: "info", label: "Not tried yet" },
  failing: { tone: "bad", label: "Failing" },
  not_configured: { tone: "neutral", label: "Not configured" },
  unreachable: { tone: "warn", label: "No answer" },
};

function Rotate() {
  const { values, bind } = useForm({ key: "", ignoreDown: false });
  const rotate = async () => {
    const spec = { key: values.key.trim() || null, ignore_down: values.ignoreDown };
    /** @type {Api.KeyRotation} */
    let rotation = await send("POST", "/kms/rotate", spec);
    while (rotation.left !== 0) {
      rotation = await send("POST", "/kms/rotate", { ...spec, key: rotation.master_key });
    }
    return `The master key is ${rotation.master_key}. Back it up now.`;
  };
  return html`<${FormDialog} title="Rotate the master key" action="Rotate" onSubmit=${rotate}>
    <p>No data is rewritten. Keep the old key as long as backups that were made under it exist.</p>
    <${TextField} label="Key" placeholder="Create one" ...${bind("key")}
      hint="The name of a key that the key service has already." />
    <${Checkbox} label="Do not wait for nodes that are down" ...${bind("ignoreDown")}
      hint="They need the key when they return." />
  <//>`;
}

/** @param {Api.KmsStatus} status */
function details({ master_key: master, rotating_to: next, keys_in_use: keys, nodes, secrets }) {
  if (!master && nodes.every(({ state }) => state === "not_configured")) {
    return html`<${Card}>
      <${Empty} icon="lock" title="No key service">
        Run <code>hedgerow kms keygen FILE</code>, and name that file in <code>[kms]</code> on each
        ${" "}proxy node.
      <//>
    <//>`;
  }
  const use = (/** @type {Api.MasterKeyUse} */ { name, key_rings: rings }) =>
    html`<div><code>${name}</code> for ${plural(rings, "key ring")}</div>`;
  const former = secrets?.under_former_keys ?? [];
  const service = (/** @type {Api.KmsNode} */ { service: name, problem }) =>
    twoLines(name ?? UNKNOWN, problem && withCommands(problem));
  const stored = secrets && `${count(secrets.wrapped)} wrapped, ${count(secrets.clear)} not`;
  return html`
    ${next && html`<${Notice} tone="warn">Rotate again to finish the change to ${next}.<//>`}
    <${Card} title="Master keys">
      <${Facts} rows=${[
        ["Current", master ? html`<code>${master}</code>` : "None yet"],
        ["In use", keys.length > 0 ? keys.map(use) : "None"],
        ["Secrets", stored],
        former.length > 0 && ["Need an old key", former.join(", ")],
      ]} />
    <//>
    <${Card} title="Proxy nodes">
      ${table("Proxy nodes", nodes, ({ name }) => name, [
        { title: "Node", cell: ({ name }) => name },
        { title: "State", cell: ({ state }) => statusBadge(STATES[state]) },
        { title: "Service", kind: "wide", cell: service },
      ])}
    <//>
  `;
}

export function KeyService() {
  /** @type {Resource<Api.KmsStatus>} */
  const status = useResource("/kms", SLOW_POLL_MS);
  const rotate =
    status.data?.nodes.some(({ service }) => service) &&
    html`<${Button} kind="primary" icon="key" onClick=${() => openDialog(Rotate, {})}>
      Rotate master key
    <//>`;
  return html`<${Page} title="Key service" actions=${rotate}
    summary="Its master keys protect encrypted disks, objects and stored secrets.">
    <${Loaded} resource=${status}>${details}<//>
  <//>`;
}
