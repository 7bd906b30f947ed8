// A list's filter, kept in the address so that it survives a reload and the back button.

import { useEffect, useState } from "../vendor/preact-hooks.js";
import { route, setQuery } from "./router.js";
import { useStore } from "./store.js";

/** A pause in typing that is long enough to start a search. */
const TYPING_PAUSE_MS = 250;

/**
 * `value` and `onValue` go to the field; `applied` follows after a pause in typing.
 * @param {string} key
 */
export function useFilter(key) {
  const applied = useStore(route).query.get(key) ?? "";
  const [value, onValue] = useState(applied);
  useEffect(() => onValue(applied), [applied]);
  useEffect(() => {
    if (value === applied) return undefined;
    const timer = setTimeout(() => setQuery(key, value), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [value, applied]);
  return { applied: applied.trim(), field: { value, onValue } };
}
