// Erasure coding: how much of a disk or of the cluster is coded, and the room with each scheme.

import { UNKNOWN, bytes, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Stat } from "./layout.js";
import { withCommands } from "./prose.js";

/** @import * as Api from "hedgerow-api" */

/** @param {Api.Coding | null | undefined} coding nothing is shown without it */
export function codingFigures(coding) {
  if (!coding) return false;
  const { coded_bytes: coded, fragment_bytes: raw, obstacle } = coding;
  const ratio = coded > 0 ? `${(raw / coded).toFixed(2)} ×` : UNKNOWN;
  const reason =
    obstacle && html`<span class="toned warn">${withCommands(sentence(obstacle))}</span>`;
  return html`<section class="columns stats" aria-label="Coded data">
    <${Stat} label="Erasure-coded" value=${bytes(coded)} detail="Without parity" />
    <${Stat} label="Measured ratio" value=${ratio} detail="${bytes(raw)} of fragments" />
    <${Stat} label="Waiting" value=${bytes(coding.waiting_bytes)}
      detail=${reason || "To be converted"} />
    <${Stat} label="Dead" value=${bytes(coding.dead_bytes)} detail="In fragments, to be freed" />
  </section>`;
}

/** @param {Api.ClusterStatus} status */
export function clusterCodingFigures({ outlook }) {
  const all = Object.values(outlook.disk_coding ?? {});
  if (all.length === 0) return false;
  /** @param {(coding: Api.Coding) => number} figure */
  const sum = (figure) => all.reduce((total, one) => total + figure(one), 0);
  return codingFigures({
    coded_bytes: sum((one) => one.coded_bytes),
    waiting_bytes: sum((one) => one.waiting_bytes),
    dead_bytes: sum((one) => one.dead_bytes),
    fragment_bytes: sum((one) => one.fragment_bytes),
    obstacle: null,
  });
}

/** @param {Api.SchemeSpace} space */
export function schemeRoom({ scheme, usable_bytes: left }) {
  return html`<div>${bytes(left)} left with erasure coding ${scheme}</div>`;
}
