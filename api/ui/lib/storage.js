// Web storage that does not throw: browsers refuse it in some frames and privacy modes.

/** @typedef {"localStorage" | "sessionStorage"} Area */

/**
 * @param {Area} area
 * @param {string} key
 */
export function load(area, key) {
  try {
    return window[area].getItem(`hedgerow.${key}`);
  } catch {
    return null;
  }
}

/**
 * @param {Area} area
 * @param {string} key
 * @param {string | null} value null removes the key
 */
export function save(area, key, value) {
  try {
    if (value === null) window[area].removeItem(`hedgerow.${key}`);
    else window[area].setItem(`hedgerow.${key}`, value);
  } catch {
    // The value then lasts until the page is reloaded.
  }
}
