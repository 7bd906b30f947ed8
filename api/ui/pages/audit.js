// The audit log: who changed what, when, and how it ended.

import { SearchBox } from "../components/fields.js";
import { Card, Page, statusBadge } from "../components/layout.js";
import { withNodeName } from "../components/node-names.js";
import { usePages } from "../components/pager.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { useFilter } from "../lib/filter.js";
import { absoluteTime, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "../components/pager.js" */
/** @import { Status } from "../lib/labels.js" */

/** @type {Record<Api.AuditOutcome, Status>} */
const OUTCOMES = {
  done: { tone: "ok", label: "Done" },
  refused: { tone: "warn", label: "Refused" },
  forbidden: { tone: "bad", label: "Forbidden" },
  unknown: { tone: "neutral", label: "Unknown" },
};

/** @param {Api.AuditEntry} entry */
function change({ action, target, parameters, reason }) {
  return html`<div><code>${action}</code> ${withNodeName(target)}</div>
    <div class="muted small user-text">${parameters}</div>
    ${reason && html`<div class="muted small">${withCommands(sentence(reason))}</div>`}`;
}

/** @param {Api.AuditEntry} entry */
function who({ actor, source }) {
  return html`<div class="whole-words">${twoLines(withNodeName(actor), source)}</div>`;
}

export function Audit() {
  const [actor, target, action] = [useFilter("actor"), useFilter("target"), useFilter("action")];
  const filter = { actor: actor.applied, target: target.applied, action: action.applied };
  const entries = usePages("/audit", filter);
  const empty =
    filter.actor || filter.target || filter.action
      ? html`<${Empty} icon="search" title="No entry matches">
          Names must match in full. For an action, try disk.delete, disk or delete.
        <//>`
      : html`<${Empty} icon="audit" title="No changes yet" />`;
  const list = (/** @type {List<Api.AuditEntry>} */ { items }) =>
    items.length === 0
      ? empty
      : table("Audit log", items, ({ id }) => id, [
          { title: "Change", cell: change },
          { title: "Outcome", cell: ({ outcome }) => statusBadge(OUTCOMES[outcome]) },
          { title: "Who", kind: "wide", cell: who },
          {
            title: "When",
            kind: "wide",
            cell: ({ time }) => html`<time datetime=${time}>${absoluteTime(time)}</time>`,
          },
        ]);
  const summary = may("view")
    ? "Every change, from the CLI, the API and this console."
    : "Your changes, and those that your provider made to your disks, shares, buckets and keys.";
  return html`<${Page} title="Audit log" summary=${summary}>
    <${Card}>
      <div class="toolbar">
        <${SearchBox} label="Token or credential" ...${actor.field} />
        <${SearchBox} label="Disk, node or other target" ...${target.field} />
        <${SearchBox} label="Action, such as disk.delete" ...${action.field} />
      </div>
      <${Loaded} resource=${entries}>${list}<//>
      ${entries.pager}
    <//>
  <//>`;
}
