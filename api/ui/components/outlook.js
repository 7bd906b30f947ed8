// How much room is left, and for how long.

import { UNKNOWN, bytes, capitalise, plural, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { nextLoss } from "../lib/next-loss.js";
import { schemeRoom } from "./coding.js";
import { Meter, Stat } from "./layout.js";
import { withCommands } from "./prose.js";

/** @import * as Api from "hedgerow-api" */

const DAY = 86_400;
/** The cluster makes no forecast from a shorter history. */
const FORECAST_SECONDS_MIN = 3600;

/** @param {number} seconds */
function roughly(seconds) {
  if (seconds >= 3650 * DAY) return "over ten years";
  if (seconds >= 2 * DAY) return plural(Math.floor(seconds / DAY), "day");
  if (seconds >= 7200) return plural(Math.floor(seconds / 3600), "hour");
  return plural(Math.floor(seconds / 60), "minute");
}

/** @param {Api.Outlook} outlook */
function trend({ growth_bytes_per_day: growth, trend_seconds: span, seconds_until_full: left }) {
  if (growth == null || span == null) {
    return html`<${Stat} label="Trend" value=${UNKNOWN} detail="No history yet" />`;
  }
  if (span < FORECAST_SECONDS_MIN) {
    return html`<${Stat} label="Trend" value="No forecast yet"
      detail="That takes an hour of history" />`;
  }
  const pace = `${growth < 0 ? "−" : "+"}${bytes(Math.abs(growth))} a day`;
  const noForecast = growth > 0 ? "Growing" : "No growth";
  return html`<${Stat} label=${left == null ? "Trend" : "Full in"}
    value=${left == null ? noForecast : capitalise(roughly(left))}
    detail="${pace} over the last ${roughly(span)}" />`;
}

/** @param {Api.ClusterStatus} status */
function lostNode(status) {
  const risk = nextLoss(status);
  if (risk) {
    return html`<${Stat} label="Another lost node" detail=${risk.reason}
      value=${html`<span class="toned ${risk.tone}">${risk.verdict}</span>`} />`;
  }
  const { outlook } = status;
  const { can_rebuild: can, rebuild_obstacle: obstacle, lacks_only_spare_node: isSafe } = outlook;
  if (isSafe) {
    return html`<${Stat} label="A lost node" value="Loses no data"
      detail="Its copies are rebuilt once it is replaced" />`;
  }
  const verdict = can ? "Can be rebuilt" : html`<span class="toned warn">Cannot be rebuilt</span>`;
  const reason = obstacle ?? (can && "the other nodes have room for its copies");
  return html`<${Stat} label="A lost node" value=${can == null ? UNKNOWN : verdict}
    detail=${reason && withCommands(sentence(reason))} />`;
}

/** @param {Api.ClusterStatus} status */
export function outlookFigures(status) {
  const { usable_bytes: left, outlook, savings } = status;
  const { usable_capacity_bytes: all, overcommit_percent: promised } = outlook;
  const isOver = promised != null && promised > 100;
  const ratio = promised == null ? UNKNOWN : `${(promised / 100).toFixed(2)} ×`;
  const capacity = `Of ${bytes(all)}, with ${plural(outlook.copies, "copy", "copies")}`;
  return html`<section class="columns stats" aria-label="Room left">
    <${Stat} label="Usable space"
      value=${html`${bytes(left)} <span class="muted nowrap">left</span>`}
      detail=${all != null && [capacity, outlook.erasure.map(schemeRoom)]}>
      <${Meter} label="Usable space taken" percent=${all ? (1 - (left ?? 0) / all) * 100 : 0} />
    <//>
    ${trend(outlook)}
    <${Stat} label=${isOver ? "Overcommitted" : "Provisioned"}
      value=${html`<span class=${isOver ? "toned warn" : undefined}>${ratio}</span>`}
      detail=${savings && `${bytes(savings.provisioned_bytes)} of disks on ${bytes(all)}`} />
    ${lostNode(status)}
  </section>`;
}
