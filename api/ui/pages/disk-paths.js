// The tab that shows a block disk's iSCSI portals and its persistent reservations.

import { confirmAction } from "../components/dialog.js";
import { Badge, Button, Card, Facts } from "../components/layout.js";
import { Empty, Loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { path, send } from "../lib/api.js";
import { capitalise } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const TONES = { active: "ok", standby: "neutral", unavailable: "bad" };

/** @param {Api.TargetPath} port */
function stateBadge({ state, optimized }) {
  if (optimized === false) return html`<${Badge} tone="neutral">Active/non-optimized<//>`;
  const label = optimized ? "Active/optimized" : capitalise(state);
  return html`<${Badge} tone=${TONES[state]}>${label}<//>`;
}

/** @param {Api.DiskPaths} found */
function pathTable({ paths }) {
  if (paths.length === 0) {
    return html`<${Empty} icon="node" title="No portal exports this disk" />`;
  }
  return table("Paths", paths, ({ port }) => port, [
    { title: "Portal", cell: (one) => html`<code>${one.address},${one.portal_group_tag}</code>` },
    { title: "Port", kind: "number", cell: ({ port }) => port },
    { title: "Nodes", cell: ({ nodes }) => nodes.join(", ") },
    { title: "State", cell: stateBadge },
    { title: "Attached", cell: ({ attached }) => (attached ? "Yes" : "No") },
    { title: "Hosts", kind: "wide", cell: ({ clients }) => clients.join(", ") || "None" },
  ]);
}

/** @param {Api.DiskReservations} found */
function isEmpty({ registrations, reserved_by: holder }) {
  return registrations.length === 0 && !holder;
}

/** @param {Api.DiskReservations} found */
function reservationTable(found) {
  if (isEmpty(found)) return html`<${Empty} icon="lock" title="No host is registered" />`;
  const { reservation, registrations, reserved_by: holder } = found;
  const facts = [
    ["Reservation", capitalise(reservation?.replaceAll("-", " ") ?? "none")],
    ["Generation", found.generation],
    !!holder && ["SCSI-2 holder", holder],
  ];
  const rows = table("Registrations", registrations, (one) => `${one.initiator} ${one.port}`, [
    { title: "Initiator", kind: "wide", cell: ({ initiator }) => initiator },
    { title: "Key", cell: ({ key }) => html`<code>${key}</code>` },
    { title: "Port", cell: ({ port }) => port ?? "All" },
    { title: "Holder", cell: (one) => (one.holder ? "Yes" : "No") },
  ]);
  return html`<${Facts} rows=${facts} />${registrations.length > 0 && rows}`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Paths({ disk: { name, policy } }) {
  /** @type {Resource<Api.DiskPaths>} */
  const paths = useResource(path`/disks/${name}/paths`);
  /** @type {Resource<Api.DiskReservations>} */
  const reservations = useResource(path`/disks/${name}/reservations`);
  const ask = () =>
    confirmAction({
      title: `Clear the reservations of ${name}?`,
      action: "Clear",
      text: "Hosts that were fenced can write to the disk again.",
      onSubmit: async () => {
        await send("DELETE", path`/disks/${name}/reservations`);
        return `Cleared the reservations of ${name}.`;
      },
    });
  const canClear = may("provision") && !!reservations.data && !isEmpty(reservations.data);
  const summary = policy.clustered
    ? "Every active portal serves the disk. It is fastest while all hosts use the same one."
    : "A standby portal refuses I/O while another serves the disk.";
  return html`
    <${Card} title="Paths" summary=${summary}>
      <${Loaded} resource=${paths}>${() => paths.data && pathTable(paths.data)}<//>
    <//>
    <${Card} title="Persistent reservations"
      actions=${canClear && html`<${Button} kind="small" onClick=${ask}>Clear<//>`}>
      <${Loaded} resource=${reservations}>
        ${() => reservations.data && reservationTable(reservations.data)}
      <//>
    <//>
  `;
}
