// What a deletion or a revert would destroy although it is guarded: holds, and object lock.

import { useLayoutEffect, useState } from "../vendor/preact-hooks.js";
import { get, path, withQuery } from "../lib/api.js";
import { plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { Notice } from "./layout.js";

/** @import * as Api from "hedgerow-api" */
/** @import { List } from "./pager.js" */

/** As many as the API gives at once. */
const PAGE_ITEMS = 500;
/** A hold may be on thousands of snapshots. */
const SNAPSHOTS_NAMED_MAX = 3;
/** The hold of a backup on its base, which does not guard the disk. */
const BACKUP_HOLD = /^backup-[0-9a-f]{16}$/i;

/**
 * One sentence for each hold on a disk's snapshots.
 * @param {string} disk
 * @param {AbortSignal} signal
 */
async function holdWarnings(disk, signal) {
  /** @type {Map<string, string[]>} */
  const holds = new Map();
  /** @type {string | null | undefined} */
  let cursor;
  do {
    const query = { space: "false", limit: PAGE_ITEMS, cursor };
    /** @type {List<Api.Snapshot>} */
    const page = await get(withQuery(path`/disks/${disk}/snapshots`, query), signal);
    for (const { name, holds: names } of page.items) {
      for (const hold of names.filter((one) => !BACKUP_HOLD.test(one)))
        holds.set(hold, [...(holds.get(hold) ?? []), name]);
    }
    cursor = page.next_cursor;
  } while (cursor);
  return [...holds].map(([hold, names]) => {
    const named = names.slice(0, SNAPSHOTS_NAMED_MAX).join(", ");
    const more = names.length > SNAPSHOTS_NAMED_MAX ? ", …" : "";
    return `This deletes ${plural(names.length, "snapshot")} held by ${hold}: ${named}${more}.`;
  });
}

/** @param {{ disk: string }} props */
export function HoldWarnings({ disk }) {
  const [warnings, setWarnings] = useState(/** @type {string[]} */ ([]));
  useLayoutEffect(() => {
    const loading = new AbortController();
    holdWarnings(disk, loading.signal).then(setWarnings, () => {
      if (!loading.signal.aborted) setWarnings(["The holds on its snapshots are unknown."]);
    });
    return () => loading.abort();
  }, [disk]);
  return warnings.map((text) => html`<${Notice} tone="warn">${text}<//>`);
}

/** @param {{ bucket: string }} props */
export function LockWarning({ bucket }) {
  /** @type {Api.BucketDetails | undefined} */
  const details = useResource(path`/buckets/${bucket}`, SLOW_POLL_MS).data;
  if (details && !details.versioning) {
    return html`<${Notice} tone="warn">Whether it has locked versions is unknown.<//>`;
  }
  const lock = details?.object_lock;
  if (!lock?.protects) return null;
  const text = lock.can_override
    ? `This overrides its object lock, which protects ${lock.protects}. The audit log records that.`
    : `This is refused while it has ${lock.protects}.`;
  return html`<${Notice} tone="warn">${text}<//>`;
}
