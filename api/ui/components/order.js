// The controls that filter a list by health, and sort it.

import { useFilter } from "../lib/filter.js";
import { html } from "../lib/html.js";
import { Select } from "./fields.js";

const HEALTHS = Object.entries({
  "": "Any health",
  unhealthy: "Not healthy",
  critical: "Critical",
  degraded: "Degraded",
  ok: "Healthy",
});
const ORDERS = Object.entries({ "": "By name", health: "Worst first", used: "Largest first" });

/** `query` goes to the API, and `controls` into a toolbar. */
export function useOrder() {
  const [health, sort] = [useFilter("health"), useFilter("sort")];
  const controls = html`
    <${Select} aria-label="Health" options=${HEALTHS} ...${health.field} />
    <${Select} aria-label="Order" options=${ORDERS} ...${sort.field} />
  `;
  return { query: { health: health.applied, sort: sort.applied }, controls };
}
