// The destinations: the webhooks that buckets may send their events to.

import { confirmAction, openDialog } from "../components/dialog.js";
import { Ago, Button, Card, Page } from "../components/layout.js";
import { Menu } from "../components/menu.js";
import { usePages } from "../components/pager.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { report } from "../components/toasts.js";
import { SetDestination } from "../dialogs/destination.js";
import { path, send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */

function addButton() {
  return (
    may("administer") &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(SetDestination, {})}>
      Add destination
    <//>`
  );
}

/** @param {{ name: string }} props */
function TestButton({ name }) {
  const test = () =>
    report(send("POST", path`/destinations/${name}/test`), `${name} accepted a test event.`);
  return html`<${Button} kind="small" label="Test ${name}" onClick=${test}>Test<//>`;
}

/** @param {Api.Destination} destination */
function actions(destination) {
  const { name } = destination;
  const remove = () =>
    confirmAction({
      title: `Delete ${name}?`,
      action: "Delete destination",
      text: `The events that wait for it are discarded in every bucket that has no rule for it. A
        bucket that has one keeps queueing events, until the rule is removed or the name is defined
        again.`,
      onSubmit: async () => {
        await sendIf(seen.destination(name, destination), "DELETE", path`/destinations/${name}`);
        return `Deleted ${name}.`;
      },
    });
  return html`
    <${TestButton} name=${name} />
    <${Menu} label="Actions on ${name}">
      <${Button} icon="edit" onClick=${() => openDialog(SetDestination, { destination })}>
        Replace
      <//>
      <${Button} icon="trash" kind="danger" onClick=${remove}>Delete<//>
    <//>
  `;
}

/** @param {List<Api.Destination>} destinations */
function destinationTable({ items }) {
  if (items.length === 0) {
    return html`<${Empty} icon="bell" title="No destinations yet" action=${addButton()}>
      An admin adds a destination. A bucket's notification rules can then send events to it.
    <//>`;
  }
  return table("Destinations", items, ({ name }) => name, [
    { title: "Name", cell: ({ name, host }) => twoLines(name, host) },
    { title: "Used by", cell: ({ tenant }) => (tenant ? `Tenant ${tenant}` : "All buckets") },
    {
      title: "Changed",
      cell: (one) => twoLines(html`<${Ago} time=${one.changed} />`, one.changed_by),
    },
    may("administer") && { title: "Actions", kind: "actions", cell: actions },
  ]);
}

export function Destinations() {
  const destinations = usePages("/destinations", {}, SLOW_POLL_MS);
  return html`<${Page} title="Destinations" actions=${addButton()}
    summary="The webhooks that receive buckets' event notifications.">
    <${Card}><${Loaded} resource=${destinations}>${destinationTable}<//>${destinations.pager}<//>
  <//>`;
}
