// The body of a PATCH: only what the user changed, so that it undoes nobody else's change.

/**
 * The keys of `after` whose values differ from those of `before`.
 * @template {object} T
 * @param {T} before
 * @param {T} after
 * @returns {Partial<T>}
 */
export function changes(before, after) {
  const keys = /** @type {(keyof T)[]} */ (Object.keys(after));
  const changed = keys.filter((key) => JSON.stringify(before[key]) !== JSON.stringify(after[key]));
  return /** @type {Partial<T>} */ (Object.fromEntries(changed.map((key) => [key, after[key]])));
}

/**
 * @template {object} T
 * @param {T} before
 * @param {T} after
 */
export function isUnchanged(before, after) {
  return Object.keys(changes(before, after)).length === 0;
}
