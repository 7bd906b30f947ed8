// Paging through a list of the API by its cursors.

import { useState } from "../vendor/preact-hooks.js";
import { withQuery } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { Button } from "./layout.js";

/** @import { View } from "../lib/html.js" */
/** @import { Resource } from "../lib/resource.js" */

/**
 * @template T
 * @typedef {{ items: T[], next_cursor?: string | null, total?: number | null }} List
 */

/**
 * @template T
 * @typedef {Resource<List<T>> & { pager: View }} Pages
 */

const PAGE_ITEMS = 50;
const LIST_ITEMS_MAX = 500;

/**
 * One page of a list, and the buttons that turn it. Another filter starts at the first page.
 * @param {string} base
 * @param {Record<string, string | null>} [filter]
 * @param {number} [intervalMs]
 * @returns {Pages<any>}
 */
export function usePages(base, filter = {}, intervalMs = undefined) {
  const list = withQuery(base, filter);
  const [trail, setTrail] = useState({ list, cursors: /** @type {string[]} */ ([]) });
  if (trail.list !== list) setTrail({ list, cursors: [] });
  const cursors = trail.list === list ? trail.cursors : [];
  const target = withQuery(base, { ...filter, limit: PAGE_ITEMS, cursor: cursors.at(-1) });
  const resource = useResource(target, intervalMs);
  const next = resource.data?.next_cursor;
  const turn = (/** @type {string[]} */ to) => () => {
    // Until this page has arrived, `next` is that of the page before.
    if (resource.path !== target) return;
    setTrail({ list, cursors: to });
    scrollTo(0, 0);
  };
  const { items, prefixes, total } = resource.data ?? {};
  // All that was on the last page has been deleted.
  const isPastEnd = resource.path === target && items?.length === 0 && !prefixes?.length && !next;
  if (isPastEnd && cursors.length > 0) setTrail({ list, cursors: cursors.slice(0, -1) });
  // Earlier pages may have lost items since they were turned.
  const last = Math.max(Math.ceil(total / PAGE_ITEMS), cursors.length + (next ? 2 : 1));
  const pages = total ? ` of ${count(last)}` : "";
  const pager =
    (next || cursors.length > 0) &&
    html`<nav class="row" aria-label="Pages">
      <span class="muted small grow">Page ${count(cursors.length + 1)}${pages}</span>
      <${Button} icon="left" disabled=${cursors.length === 0} onClick=${turn(cursors.slice(0, -1))}>
        Previous
      <//>
      <${Button} disabled=${!next} onClick=${turn([...cursors, next])}>Next<//>
    </nav>`;
  return { ...resource, pager };
}

/**
 * The first items of a list, as many as the API gives at once: for a choice or a short list.
 * @param {string | false} base false loads nothing
 * @param {number} [intervalMs]
 * @returns {Resource<List<any>>}
 */
export function useList(base, intervalMs = SLOW_POLL_MS) {
  return useResource(base ? withQuery(base, { limit: LIST_ITEMS_MAX }) : null, intervalMs);
}
