// The classes of service: named policies for new disks.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Badge, Button, Card, Facts, Page } from "../components/layout.js";
import { usePages } from "../components/pager.js";
import { Loaded } from "../components/states.js";
import { EditClass } from "../dialogs/class.js";
import { path } from "../lib/api.js";
import { bytes } from "../lib/format.js";
import { html } from "../lib/html.js";
import { PLACEMENTS, RESIDENCES, erasureSummary, qosSummary, serviceFacts } from "../lib/labels.js";
import { SLOW_POLL_MS } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

/** @param {Api.Class} stored */
function actions(stored) {
  const { name } = stored;
  const remove = () =>
    confirmAction({
      title: `Delete ${name}?`,
      action: "Delete class",
      text: "Disks of this class keep their settings.",
      onSubmit: () =>
        sendIf(seen.class(stored), "DELETE", path`/classes/${name}`).then(() => `Deleted ${name}.`),
    });
  return html`
    <${Button} kind="small" icon="edit" label="Edit ${name}"
      onClick=${() => openDialog(EditClass, { stored })} />
    <${Button} kind="small danger" icon="trash" label="Delete ${name}" onClick=${remove} />
  `;
}

/** @param {Api.Class} stored */
function card(stored) {
  const { name, description, built_in: isBuiltIn, policy, qos } = stored;
  const corner = isBuiltIn ? html`<${Badge}>Built in<//>` : may("administer") && actions(stored);
  return html`<${Card} key=${name} title=${name} actions=${corner}>
    <p class="muted grow user-text">${description}</p>
    <${Facts} rows=${[
      ["Copies", policy.replication_factor],
      ["Placement", PLACEMENTS[policy.placement]],
      ["Residence", RESIDENCES[policy.residence]],
      ["Block size", bytes(policy.block_size)],
      ["Erasure coding", erasureSummary(stored)],
      ...serviceFacts(policy, stored.codec),
      ["QoS limits", qosSummary(qos)],
    ]} />
  <//>`;
}

export function Classes() {
  const classes = usePages("/classes", {}, SLOW_POLL_MS);
  const add = html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(EditClass, {})}>
    Add class
  <//>`;
  const cards = (/** @type {List<Api.Class>} */ { items }) =>
    html`<div class="classes">${items.map(card)}</div>`;
  return html`<${Page} title="Classes of service" actions=${may("administer") && add}
    summary="A disk takes its policy and limits from its class when it is created.">
    <${Loaded} resource=${classes}>${cards}<//>
    ${classes.pager}
  <//>`;
}
