// The card that names the stage and the node behind a disk's slowest requests.

import { Disclosure } from "../components/fields.js";
import { Card, Meter } from "../components/layout.js";
import { withCommands } from "../components/prose.js";
import { Empty, Loaded } from "../components/states.js";
import { path } from "../lib/api.js";
import { bytes, capitalise, duration, latency, plural, sentence, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";

/** @import * as Api from "hedgerow-api" */

/** The causes after these are too small to act on. */
const CAUSES_SHOWN = 4;

/** @param {Api.StageShare} share */
function stageName({ stage, node }) {
  return node ? `${words(stage)} at ${node}` : words(stage);
}

/** @param {Api.SlowDiskRequest} request */
function slowRequest({
  operation,
  length_bytes: length,
  latency_seconds: seconds,
  outcome,
  stages,
}) {
  return html`<li>
    <div class="grow">
      ${capitalise(operation)} of ${bytes(length)}${outcome !== "done" && `, ${outcome}`}
      ${stages[0] && html`<div class="muted small">${stageName(stages[0])}</div>`}
    </div>
    <strong class="nowrap">${latency(seconds)}</strong>
  </li>`;
}

/** @param {Api.Diagnosis} diagnosis */
function findings({ verdict, causes, slowest, requests, window_seconds: window }) {
  if (slowest.length === 0) {
    return html`<${Empty} icon="pulse" title="No recent requests">
      Under load, this shows where the slowest requests spend their time.
    <//>`;
  }
  return html`
    <p>${withCommands(sentence(verdict))}</p>
    ${causes.slice(0, CAUSES_SHOWN).map(
      (cause) => html`<div class="stack tight">
        <div class="spread small">
          <span>${stageName(cause)}</span><span class="nowrap">${cause.percent} %</span>
        </div>
        <${Meter} label=${stageName(cause)} tone="info" percent=${cause.percent} />
      </div>`,
    )}
    <${Disclosure} title="Slowest requests"
      summary="of ${plural(requests, "request")} in ${duration(window)}">
      <ul class="list">${slowest.map(slowRequest)}</ul>
    <//>
  `;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Why({ disk }) {
  const diagnosis = useResource(path`/disks/${disk.name}/why`);
  return html`<${Card} title="Why is it slow?">
    <${Loaded} resource=${diagnosis}>${findings}<//>
  <//>`;
}
