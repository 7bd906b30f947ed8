// The dialogs that take, hold and delete a snapshot, and revert a disk to one.

import { useState } from "../vendor/preact-hooks.js";
import { FormDialog } from "../components/dialog.js";
import {
  Checkbox,
  Checkboxes,
  Disclosure,
  SearchBox,
  TextField,
  useForm,
} from "../components/fields.js";
import { LockWarning } from "../components/guards.js";
import { Notice } from "../components/layout.js";
import { QuantityField, TIME_UNITS, valueOf } from "../components/quantity.js";
import { Loaded } from "../components/states.js";
import { warn } from "../components/toasts.js";
import { get, hasCode, path, send, withQuery } from "../lib/api.js";
import { absoluteTime, bytes, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { link, navigate } from "../lib/router.js";
import { seen, sendIf } from "../lib/seen.js";
import { snapshotLabel, snapshotPath, timedName } from "../lib/snapshots.js";
import { shrinkQuestion } from "./questions.js";

/** @import * as Api from "hedgerow-api" */
/** @import { FieldProps } from "../components/fields.js" */
/** @import { List } from "../components/pager.js" */

/** The disks that are offered at once; a search finds the others. */
const DISKS_OFFERED = 24;

/** @param {FieldProps<string>} props the name of a snapshot or a hold */
export function SnapshotNameField(props) {
  const rule = "Letters and digits; after the first, also - _ . and :";
  const pattern = String.raw`[A-Za-z0-9][A-Za-z0-9_.:\-]*`;
  return html`<${TextField} pattern=${pattern} maxlength="128" title=${rule} hint=${rule}
    ...${props} />`;
}

/** @param {{ disk: string, value: string[], onValue: (names: string[]) => void }} props */
function OtherDisks({ disk, ...field }) {
  const [search, setSearch] = useState("");
  const query = { search: search.trim(), limit: DISKS_OFFERED };
  const disks = useResource(withQuery("/disks", query), SLOW_POLL_MS);
  const choices = (/** @type {List<Api.DiskDetails>} */ { items, next_cursor: more }) => {
    const names = items.map(({ name }) => name).filter((name) => name !== disk);
    const hint = more ? "Search to find more." : names.length === 0 && "No other disk matches.";
    return html`<${Checkboxes} label="Also snapshot" options=${names} hint=${hint} ...${field} />`;
  };
  // Enter ends a search, and must not submit the dialog.
  const onKeyDown = (/** @type {KeyboardEvent} */ event) =>
    event.key === "Enter" && event.preventDefault();
  return html`<div onKeyDown=${onKeyDown}>
      <${SearchBox} label="Search disks" value=${search} onValue=${setSearch} />
    </div>
    <${Loaded} resource=${disks}>${choices}<//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function TakeSnapshot({ disk }) {
  const { values, bind } = useForm({
    name: timedName("manual"),
    description: "",
    keep: { amount: "", unit: "days", units: TIME_UNITS },
    others: /** @type {string[]} */ ([]),
  });
  const { name, description, others } = values;
  const take = async () => {
    const disks = [disk.name, ...others];
    const keep = valueOf(values.keep);
    await send("POST", "/snapshots", { disks, name, description, keep_seconds: keep });
    navigate(`${link("disks", disk.name)}?tab=snapshots`);
    return `Took ${name} of ${others.length > 0 ? plural(disks.length, "disk") : disk.name}.`;
  };
  const summary = others.length > 0 ? plural(others.length, "more disk") : "None";
  const selectAll = (/** @type {{ currentTarget: HTMLInputElement }} */ event) =>
    event.currentTarget.select();
  return html`<${FormDialog} title="Snapshot ${disk.name}" action="Take snapshot" onSubmit=${take}>
    <p class="muted">
      It copies nothing, and the disk may be in use. What a host still caches is not in it.
    </p>
    <${SnapshotNameField} label="Name" required onFocus=${selectAll} ...${bind("name")} />
    <${TextField} label="Description" maxlength="1024" placeholder="Optional"
      ...${bind("description")} />
    <${QuantityField} label="Keep for" placeholder="Until it is deleted" ...${bind("keep")} />
    <${Disclosure} title="Other disks at the same instant" summary=${summary}>
      <${OtherDisks} disk=${disk.name} ...${bind("others")} />
    <//>
  <//>`;
}

/** @param {{ snapshot: Api.Snapshot }} props */
export function EditHolds({ snapshot }) {
  const { values, bind } = useForm({ kept: snapshot.holds, added: "" });
  const { kept, added } = values;
  const released = snapshot.holds.filter((hold) => !kept.includes(hold) && hold !== added);
  const isDue = Date.parse(snapshot.expires_at ?? "") < Date.now();
  const willExpire = isDue && released.length > 0 && kept.length === 0 && !added;
  const save = async () => {
    const [what, holds] = [seen.snapshot(snapshot), `${snapshotPath(snapshot)}/holds`];
    // First, so that an expired snapshot is never without a hold.
    if (added) await sendIf(what, "PUT", holds + path`/${added}`);
    const force = willExpire ? "?force=true" : "";
    for (const hold of released) await sendIf(what, "DELETE", holds + path`/${hold}` + force);
    return `Saved the holds of ${snapshot.name}.`;
  };
  return html`<${FormDialog} title="Holds of ${snapshot.name}" action="Save" onSubmit=${save}
    danger=${willExpire} disabled=${!added && released.length === 0}>
    <p class="muted">A snapshot with a hold does not expire, and deleting it needs force.</p>
    ${
      snapshot.holds.length > 0 &&
      html`<${Checkboxes} label="Holds" options=${snapshot.holds} hint="Clear one to release it."
        ...${bind("kept")} />`
    }
    <${SnapshotNameField} label="New hold" placeholder="Such as audit" ...${bind("added")} />
    ${willExpire && html`<${Notice} tone="warn">It has expired: without a hold it is deleted.<//>`}
  <//>`;
}

/** @param {{ snapshot: Api.Snapshot }} props */
export function DeleteSnapshot({ snapshot }) {
  const [force, setForce] = useState(false);
  const [holds, setHolds] = useState(snapshot.holds);
  const { exclusive_bytes: freed, clones } = snapshot;
  const remove = async () => {
    try {
      await sendIf(seen.snapshot(snapshot), "DELETE", withQuery(snapshotPath(snapshot), { force }));
    } catch (error) {
      if (!hasCode(error, "force_required")) throw error;
      setHolds((await get(snapshotPath(snapshot))).holds);
      throw new Error("The snapshot has got a hold meanwhile.", { cause: error });
    }
    return `Deleted ${snapshotLabel(snapshot)}.`;
  };
  return html`<${FormDialog} title="Delete ${snapshotLabel(snapshot)}?" action="Delete snapshot"
    danger disabled=${holds.length > 0 && !force} onSubmit=${remove}>
    <p>
      ${freed ? `This frees ${bytes(freed)}, and` : "This"} cannot be undone.
      ${clones > 0 && " Its clones keep their data."}
    </p>
    ${
      holds.length > 0 &&
      html`<${Notice} tone="warn">It is held by ${holds.join(", ")}.<//>
        <${Checkbox} label="Delete it despite its holds" value=${force} onValue=${setForce} />`
    }
  <//>`;
}

/** @param {{ disk: Api.DiskDetails, snapshot: Api.Snapshot }} props */
export function RevertDisk({ disk, snapshot }) {
  const [isKept, setKept] = useState(true);
  /** @type {Api.DiskDetails} */
  const now = useResource(path`/disks/${disk.name}`).data ?? disk;
  const hosts = (now.clients ?? []).map(({ name }) => name).join(", ");
  const obstacle = now.protected
    ? "This disk is protected. Edit it and turn the protection off first."
    : hosts && `Disconnect its hosts first: ${hosts}.`;
  const revert = async () => {
    const target = `${snapshotPath(snapshot)}/revert${isKept ? "" : "?undo=false"}`;
    const answer = await sendIf(seen.snapshot(snapshot), "POST", target);
    if (disk.kind === "bucket") warn(answer.warnings);
    const verb = "progress" in answer ? "Reverting" : "Reverted";
    const undo = answer.undo_snapshot ? ` The snapshot ${answer.undo_snapshot} undoes that.` : "";
    return `${verb} ${disk.name} to ${snapshot.name}.${undo}`;
  };
  return html`<${FormDialog} title="Revert ${disk.name} to ${snapshot.name}?" action="Revert disk"
    danger disabled=${Boolean(obstacle)} question=${shrinkQuestion(now, snapshot)}
    onSubmit=${revert}>
    <p>
      The disk gets back its contents of ${absoluteTime(snapshot.created_at)}. All snapshots stay.
    </p>
    ${disk.kind === "bucket" && html`<${LockWarning} bucket=${disk.name} />`}
    ${
      obstacle
        ? html`<${Notice} tone="info">${obstacle}<//>`
        : html`<${Checkbox} label="Take a snapshot first, to be able to undo this" value=${isKept}
            hint="It is kept for as long as the trash keeps a disk." onValue=${setKept} />`
    }
    ${
      !isKept &&
      html`<${Notice} tone="warn">What was written since the newest snapshot is destroyed.<//>`
    }
  <//>`;
}
