// The dialogs that create a mirror, change its disks and its role, try its copy and delete it.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, NameField, SelectField, TextField, useForm } from "../components/fields.js";
import { HoldWarnings } from "../components/guards.js";
import { Notice } from "../components/layout.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { QuantityField, TIME_UNITS, quantity, valueOf } from "../components/quantity.js";
import { path, send, withQuery } from "../lib/api.js";
import { atMost } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { link, navigate } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {{ mirror: Api.Mirror }} Props */

const DEFAULT_EVERY_SECONDS = 300;

export function AddMirror() {
  const every = quantity(DEFAULT_EVERY_SECONDS, TIME_UNITS);
  const { values, bind } = useForm({ disk: "", others: "", peer: "", name: "", every });
  const disks = useList("/disks");
  const peers = useList("/peers");
  const create = async () => {
    /** @type {Api.MirrorSpec} */
    const spec = {
      name: values.name || null,
      disks: [values.disk, ...values.others.split(/[\s,]+/).filter(Boolean)],
      peer: values.peer,
      every_seconds: valueOf(values.every),
    };
    const { name } = await send("POST", "/mirrors", spec);
    navigate(link("mirrors", name));
    return `Created mirror ${name}.`;
  };
  return html`<${FormDialog} title="Add a mirror" action="Create mirror" onSubmit=${create}>
    <${NameChoice} label="Disk, share or bucket" required list=${disks} none="Choose one"
      ...${bind("disk")} />
    <${TextField} label="Together with" ...${bind("others")}
      hint="Others that must be consistent with it, with commas." />
    <${NameChoice} label="Peer" required list=${peers} none="Choose a peer" ...${bind("peer")}
      hint="That cluster gets all of their data." />
    <${QuantityField} label="Every" required ...${bind("every")} />
    <${NameField} required=${false} placeholder=${values.disk} ...${bind("name")} />
  <//>`;
}

/**
 * @param {Api.Mirror} mirror as the dialog shows it
 * @param {import("../lib/api.js").Method} method
 * @param {string} target
 * @param {object} [body]
 */
function change(mirror, method, target, body) {
  return sendIf(seen.mirror(mirror), method, target, body);
}

/** @param {Props} props */
export function EditMirror({ mirror }) {
  const { name, every_seconds: every } = mirror;
  const { values, bind } = useForm({ every: quantity(every, TIME_UNITS) });
  const save = async () => {
    const body = { every_seconds: valueOf(values.every) };
    await change(mirror, "PATCH", path`/mirrors/${name}`, body);
    return `Changed the interval of ${name}.`;
  };
  return html`<${FormDialog} title="Edit ${name}" action="Save" onSubmit=${save}>
    <${QuantityField} label="Every" required hint="1 second to 30 days." ...${bind("every")} />
  <//>`;
}

/** @param {Props} props */
export function AddMirrorDisk({ mirror }) {
  const { name, peer } = mirror;
  const { values, bind } = useForm({ disk: "" });
  const disks = useList("/disks");
  const add = async () => {
    await change(mirror, "POST", path`/mirrors/${name}/disks`, { disks: [values.disk] });
    return `Added ${values.disk} to ${name}.`;
  };
  return html`<${FormDialog} title="Add a disk to ${name}" action="Add disk" onSubmit=${add}>
    <${NameChoice} label="Disk, share or bucket" required list=${disks} none="Choose one"
      hint="${peer} copies it in full. The lag grows until then." ...${bind("disk")} />
  <//>`;
}

/** @param {Props} props */
export function RemoveMirrorDisk({ mirror }) {
  const { name, peer, disks } = mirror;
  const { values, bind } = useForm({ disk: "" });
  const options = [["", "Choose one"], ...disks.map((disk) => [disk, disk])];
  const remove = async () => {
    await change(mirror, "DELETE", path`/mirrors/${name}/disks/${values.disk}`);
    return `Removed ${values.disk} from ${name}.`;
  };
  return html`<${FormDialog} title="Remove a disk from ${name}" action="Remove disk" danger
    onSubmit=${remove}>
    <${SelectField} label="Disk, share or bucket" required options=${options} ...${bind("disk")} />
    <p>It is served as before. If ${peer} has a finished copy, that stays as an ordinary disk.</p>
  <//>`;
}

/** @param {Api.Mirror} mirror */
function leftOutNotice({ left_out_disks: names, role, peer }) {
  if (names.length === 0) return null;
  return html`<${Notice} tone="warn">
    ${role === "secondary" ? "This cluster" : peer} has no copy of ${names.join(", ")}. A planned
    failover needs that copy. A forced one, and a drill, do without it.
  <//>`;
}

/** @param {Props} props */
export function DemoteMirror({ mirror }) {
  const { name, peer, disks } = mirror;
  const demote = () =>
    change(mirror, "POST", path`/mirrors/${name}/demote`).then(() => `Demoted ${name}.`);
  return html`<${FormDialog} title="Demote ${name}?" action="Demote" danger onSubmit=${demote}>
    <p>This cluster stops serving ${disks.join(", ")}. Disconnect their hosts first.</p>
    <p>To finish a planned failover, promote the mirror at ${peer}.</p>
    ${leftOutNotice(mirror)}
  <//>`;
}

/** @param {Api.Mirror} mirror */
function startingPoint({ role, point, peer, lag_seconds: lag, uncopied_disks: uncopied }) {
  if (role !== "secondary") return "The disks keep the data that they have in this cluster.";
  if (!point) return "This cluster has no finished point to serve.";
  const age = lag == null ? "of unknown age" : `${atMost(lag)} old`;
  const text = `The point is ${age}. The disks will lack what ${peer} has written since.`;
  if (uncopied.length === 0) return text;
  return `${text} The unfinished first copy of ${uncopied.join(", ")} is deleted.`;
}

/** @param {Props} props */
export function PromoteMirror({ mirror }) {
  const { name, peer } = mirror;
  const { values, bind } = useForm({ force: false });
  // The point ages while the dialog is open.
  const current = useResource(path`/mirrors/${name}`).data ?? mirror;
  const promote = () =>
    change(mirror, "POST", path`/mirrors/${name}/promote`, values).then(
      () => `Promoting ${name}.`,
    );
  return html`<${FormDialog} title="Promote ${name}?" danger=${values.force} onSubmit=${promote}
    action=${values.force ? "Promote by force" : "Promote"}>
    <p>This cluster becomes the primary. To lose nothing, demote the mirror at ${peer} first.</p>
    <p>Disks and shares that were created as standby copies are closed until access is set.</p>
    ${current.role === "secondary" && leftOutNotice(current)}
    ${
      may("administer") &&
      html`<${Checkbox} label="Force" hint="For when ${peer} is lost." ...${bind("force")} />`
    }
    ${
      values.force &&
      html`<${Notice} tone="warn">
        ${startingPoint(current)} Keep hosts away from ${peer}, which may still be a primary.
      <//>`
    }
  <//>`;
}

/** @param {Props} props */
export function ResyncMirror({ mirror }) {
  const { name, peer, disks } = mirror;
  const { values, bind } = useForm({ full: false });
  const resync = () =>
    change(mirror, "POST", path`/mirrors/${name}/resync`, values).then(
      (/** @type {Api.Mirror} */ { warnings = [] }) =>
        [`Resyncing ${name}`, ...warnings].join(". ") + ".",
    );
  return html`<${FormDialog} title="Resync ${name}?" action="Resync" danger onSubmit=${resync}>
    <p>The data of ${peer} replaces that of ${disks.join(", ")}.</p>
    <p>What only this cluster has is kept as snapshots.</p>
    <p>A disk that the mirror lacks at ${peer} leaves it, and keeps its data.</p>
    <${Checkbox} label="Copy everything" hint="Otherwise only changes travel." ...${bind("full")} />
  <//>`;
}

/** @param {Props} props */
export function DrillMirror({ mirror }) {
  const { name } = mirror;
  const { values, bind } = useForm({ suffix: "-drill" });
  const drill = async () => {
    /** @type {Api.MirrorDrill} */
    const { disks } = await send("POST", path`/mirrors/${name}/drill`, values);
    return `Created ${disks.join(", ")}.`;
  };
  return html`<${FormDialog} title="Drill ${name}" action="Create clones" onSubmit=${drill}>
    <p>This clones the newest finished point, while mirroring goes on.</p>
    <p>The clones are closed until access is set. Delete them after the drill.</p>
    ${mirror.role === "secondary" && leftOutNotice(mirror)}
    <${TextField} label="Suffix" required hint="Appended to each name." ...${bind("suffix")} />
  <//>`;
}

/** @param {Props} props */
export function DeleteMirror({ mirror }) {
  const { name, peer, disks, serving } = mirror;
  const { values, bind } = useForm({ with_disks: false });
  const remove = async () => {
    await change(mirror, "DELETE", withQuery(path`/mirrors/${name}`, values));
    navigate(link("mirrors"));
    return `Deleted mirror ${name}.`;
  };
  return html`<${FormDialog} title="Delete ${name}?" action="Delete mirror" danger
    disabled=${!serving && !values.with_disks} onSubmit=${remove}>
    <p>Nothing is deleted at ${peer}. A new mirror starts with a full copy.</p>
    ${
      serving
        ? html`<p>The disks stay, and are served as before.</p>`
        : html`<${Checkbox} label="Delete ${disks.join(", ") || "its disks"} in this cluster"
            hint="To keep the disks, promote the mirror first." ...${bind("with_disks")} />`
    }
    ${values.with_disks && disks.map((disk) => html`<${HoldWarnings} disk=${disk} />`)}
  <//>`;
}
