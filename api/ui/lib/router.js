// Routes in the address's fragment, such as `#/disks/db` or `#/disks?search=web`.

import { Store } from "./store.js";

/** @typedef {{ section: string, item: string | undefined, query: URLSearchParams }} Route */

/** @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @returns {Route} */
function current() {
  const [, section = "", item, query] =
    /^#\/([^/?]*)(?:\/([^?]+))?\/?(?:\?(.*))?$/.exec(location.hash) ?? [];
  return { section, item: item && decode(item), query: new URLSearchParams(query) };
}

export const route = new Store(current());
addEventListener("hashchange", () => route.set(current()));

/**
 * The address of a page.
 * @param {string} section
 * @param {string} [item]
 */
export function link(section, item) {
  return item === undefined ? `#/${section}` : `#/${section}/${encodeURIComponent(item)}`;
}

/** @param {string} address as `link` returns it */
export function navigate(address) {
  history.pushState(null, "", address);
  route.set(current());
}

/**
 * Sets one query parameter of the current page, without a new history entry.
 * @param {string} key
 * @param {string} value empty to remove the parameter
 */
export function setQuery(key, value) {
  const { section, item, query } = current();
  if (value) query.set(key, value);
  else query.delete(key);
  history.replaceState(null, "", link(section, item) + (query.size > 0 ? `?${query}` : ""));
  route.set(current());
}
