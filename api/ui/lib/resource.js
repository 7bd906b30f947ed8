// Loads data from the API and keeps it fresh.
//
// Invariants: a hidden tab sends no requests; a resource has one request in flight at most; an
// error replaces the last data, which would go on showing a health that nobody can confirm.
// Only a dialog keeps its data, because the user's choices are made from it.

import { useContext, useLayoutEffect, useState } from "../vendor/preact-hooks.js";
import { createContext } from "../vendor/preact.js";
import { get } from "./api.js";
import { Store } from "./store.js";

/** The interval for state that an operator watches change. */
export const POLL_MS = 5000;
/** The interval for state that only other operators change. */
export const SLOW_POLL_MS = 30_000;
/** The interval for shared space: measuring it reads a disk's whole map. */
export const SPACE_POLL_MS = 120_000;
/** How long a change waits for the page to show its result. Measuring space may take longer. */
const RELOAD_WAIT_MS = 2000;

/**
 * @template T
 * @typedef {{ data?: T, error?: Error }} Resource Both are set only in a dialog.
 */

/** Whether a component is part of a dialog. */
export const InDialog = createContext(false);

const reloads = new Store(0);
let changesUnderWay = 0;
/** @type {Set<Promise<void>>} */
const loads = new Set();

/** Loads every resource on the page again, now. */
export function reloadAll() {
  reloads.set(reloads.value + 1);
}

/**
 * Stops polling during a change, so that a page does not show it half made, and reloads afterwards.
 * It ends after that reload, so that the user's next dialog does not start from the former state.
 * @template T
 * @param {() => Promise<T>} change
 */
export async function whileChanging(change) {
  changesUnderWay += 1;
  reloadAll();
  try {
    return await change();
  } finally {
    // After the next render: the change may have left the page of an object that it deleted.
    await new Promise((resolve) => setTimeout(resolve));
    changesUnderWay -= 1;
    reloadAll();
    const limit = new Promise((resolve) => setTimeout(resolve, RELOAD_WAIT_MS));
    await Promise.race([Promise.all(loads), limit]);
  }
}

/**
 * Calls `load` now, and again `intervalMs` after each call ends, while the tab is visible.
 * @param {(signal: AbortSignal) => Promise<void>} load must not reject
 * @param {number} intervalMs
 * @returns {() => void} stops polling
 */
function poll(load, intervalMs) {
  let round = new AbortController();
  let timer = 0;
  const cancel = () => {
    round.abort();
    clearTimeout(timer);
  };
  const run = async () => {
    cancel();
    if (document.hidden || changesUnderWay > 0) return;
    const { signal } = (round = new AbortController());
    const loading = load(signal);
    loads.add(loading);
    await loading;
    loads.delete(loading);
    if (!signal.aborted) timer = window.setTimeout(run, intervalMs);
  };
  const unsubscribe = reloads.subscribe(run);
  document.addEventListener("visibilitychange", run);
  void run();
  return () => {
    cancel();
    unsubscribe();
    document.removeEventListener("visibilitychange", run);
  };
}

/**
 * Polls a path of the API. When only the query changes, the old data is shown until the new
 * arrives, so that a list does not flash while its filter is typed.
 * @param {string | null} path null loads nothing
 * @param {number} [intervalMs]
 * @returns {Resource<any> & { path?: string }} `path` is the one that `data` came from
 */
export function useResource(path, intervalMs = POLL_MS) {
  const [state, setState] = useState(/** @type {Resource<any> & { path?: string }} */ ({}));
  const isInDialog = useContext(InDialog);
  // Not useEffect, whose clean-up would let a page that has gone poll until the next paint.
  useLayoutEffect(() => {
    if (path === null) return undefined;
    return poll(async (signal) => {
      try {
        const data = await get(path, signal);
        if (!signal.aborted) setState({ path, data });
      } catch (cause) {
        const error = /** @type {Error} */ (cause);
        if (signal.aborted) return;
        setState((old) => ({ ...(isInDialog && old.path === path && old), path, error }));
      }
    }, intervalMs);
  }, [path, intervalMs]);
  return path !== null && state.path?.split("?")[0] === path.split("?")[0] ? state : {};
}
