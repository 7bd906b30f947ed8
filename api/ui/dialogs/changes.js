// The dialog that lists the blocks that differ between two snapshots.

import { useEffect, useState } from "../vendor/preact-hooks.js";
import { Dialog, closeDialog } from "../components/dialog.js";
import { Button } from "../components/layout.js";
import { NameChoice } from "../components/name-choice.js";
import { useList } from "../components/pager.js";
import { Empty, Failure, Skeleton } from "../components/states.js";
import { get, path, withQuery } from "../lib/api.js";
import { bytes, count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { snapshotLabel, snapshotPath } from "../lib/snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const PAGE_RANGES = 100;
const COLUMNS = ["Offset in bytes", "Length", "Contents"];

/**
 * One full page. The API's pages may be short, or empty, before the end.
 * @param {string} target
 * @param {string} base
 * @param {number} offset
 * @param {AbortSignal} signal
 */
async function loadPage(target, base, offset, signal) {
  /** @type {Api.ChangePage} */
  let page = { ranges: [], next_offset: offset };
  while (page.next_offset !== null && page.ranges.length < PAGE_RANGES) {
    const query = { base, offset: page.next_offset, limit: PAGE_RANGES - page.ranges.length };
    const more = await get(withQuery(target, query), signal);
    page = { ...more, ranges: [...page.ranges, ...more.ranges] };
  }
  return page;
}

/**
 * @param {Api.ChangedRange[]} ranges
 * @param {boolean} isAll
 */
function rangeTable(ranges, isAll) {
  const sum = (/** @type {boolean} */ zero) =>
    bytes(ranges.reduce((total, one) => total + (one.zero === zero ? one.length : 0), 0));
  const row = (/** @type {Api.ChangedRange} */ { offset, length, zero }) => html`<tr key=${offset}>
    <td>${count(offset)}</td><td>${bytes(length)}</td><td>${zero ? "Zeros" : "Data"}</td>
  </tr>`;
  return html`<p role="status">
      <strong>${plural(ranges.length, "range")}${!isAll && " on this page"}:</strong>
      ${` ${sum(false)} of data, ${sum(true)} of zeros`}
    </p>
    <div class="ranges" tabindex="0" role="group" aria-label="Changed ranges">
      <table>
        <thead>
          <tr>${COLUMNS.map((title) => html`<th scope="col">${title}</th>`)}</tr>
        </thead>
        <tbody>${ranges.map(row)}</tbody>
      </table>
    </div>`;
}

/** @param {{ snapshot: Api.Snapshot, base: string }} props */
function Ranges({ snapshot, base }) {
  const [offsets, setOffsets] = useState([0]);
  const [page, setPage] = useState(/** @type {Resource<Api.ChangePage>} */ ({}));
  useEffect(() => {
    const round = new AbortController();
    setPage({});
    loadPage(`${snapshotPath(snapshot)}/changes`, base, offsets.at(-1) ?? 0, round.signal)
      .then((data) => ({ data }))
      .catch((error) => ({ error }))
      .then((outcome) => round.signal.aborted || setPage(outcome));
    return () => round.abort();
  }, [offsets]);
  const { data, error } = page;
  const next = data?.next_offset;
  const isAll = offsets.length === 1 && next == null;
  const none = isAll ? (base ? "No block differs" : "It holds no data") : "No further ranges";
  return html`
    ${error && html`<${Failure} error=${error} onRetry=${() => setOffsets([...offsets])} />`}
    ${!error && !data && Skeleton()}
    ${data?.ranges.length === 0 && html`<${Empty} icon="ok" tone="ok" title=${none} />`}
    ${!!data?.ranges.length && rangeTable(data.ranges, isAll)}
    ${
      !isAll &&
      html`<nav class="row" aria-label="Pages of ranges">
        <span class="muted small grow">Page ${count(offsets.length)}</span>
        <${Button} icon="left" disabled=${offsets.length === 1}
          onClick=${() => setOffsets(offsets.slice(0, -1))}>Previous<//>
        <${Button} disabled=${data && next == null}
          onClick=${() => next != null && setOffsets([...offsets, next])}>Next<//>
      </nav>`
    }
  `;
}

/** @param {{ snapshot: Api.Snapshot, previous?: Api.Snapshot }} props */
export function ChangedBlocks({ snapshot, previous }) {
  const [base, setBase] = useState(previous?.name ?? "");
  const list = useList(path`/disks/${snapshot.disk}/snapshots?space=false`);
  return html`<${Dialog} title="Changed blocks of ${snapshotLabel(snapshot)}" wide>
    <div class="dialog-body">
      <${NameChoice} label="Compared with" list=${list} none="An empty disk" value=${base}
        onValue=${setBase} />
      <${Ranges} key=${base} snapshot=${snapshot} base=${base} />
    </div>
    <footer><${Button} onClick=${closeDialog}>Done<//></footer>
  <//>`;
}
