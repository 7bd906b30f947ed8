// A field for a number with a unit: a size, a rate or a duration.

import { html } from "../lib/html.js";
import { Field, Select } from "./fields.js";

/** @import { FieldProps, InputEvent } from "./fields.js" */
/** @typedef {Record<string, number>} Units The factor of each unit, smallest first. */
/** @typedef {{ amount: string, unit: string, units: Units }} Quantity */

export const SIZE_UNITS = { MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 };
export const RATE_UNITS = { "KiB/s": 2 ** 10, "MiB/s": 2 ** 20, "GiB/s": 2 ** 30 };
export const TIME_UNITS = { seconds: 1, minutes: 60, hours: 3600, days: 86_400 };

/** Enough for one byte in MiB. */
const DECIMALS_MAX = 7;
/** The API reads no larger integer. */
const VALUE_LIMIT = 2 ** 63;

/** @param {number} product 1.1 hours are 3960 seconds, not 3960.0000000000005 */
function exact(product) {
  return Number(product.toFixed(6));
}

/**
 * A value with the fewest decimals that `valueOf` turns into it again, in the largest such unit.
 * Without a value the field is empty.
 * @param {number | null | undefined} value
 * @param {Units} units
 * @param {number} [step] as for `valueOf`
 * @returns {Quantity}
 */
export function quantity(value, units, step = 1) {
  const names = Object.keys(units);
  if (value == null) return { amount: "", unit: names[1], units };
  for (let decimals = 0; decimals <= DECIMALS_MAX; decimals += 1) {
    const scale = 10 ** decimals;
    for (const unit of names.toReversed()) {
      const amount = (Math.floor(exact((value / units[unit]) * scale)) / scale).toFixed(decimals);
      if (valueOf({ amount, unit, units }, step) === value) return { amount, unit, units };
    }
  }
  return { amount: String(value / units[names[0]]), unit: names[0], units };
}

/**
 * The value in the base unit, rounded up to a multiple of `step`; null if the field is empty.
 * @param {Quantity} quantity
 * @param {number} [step]
 */
export function valueOf({ amount, unit, units }, step = 1) {
  return amount === "" ? null : Math.ceil(exact(Number(amount) * units[unit]) / step) * step;
}

/** @param {FieldProps<Quantity>} props others go to the number's element */
export function QuantityField({ label, hint, value, onValue, ...rest }) {
  const onInput = (/** @type {InputEvent} */ event) =>
    onValue({ ...value, amount: event.currentTarget.value });
  const isTooLarge = (valueOf(value) ?? 0) >= VALUE_LIMIT;
  const check = (/** @type {HTMLInputElement | null} */ input) =>
    input?.setCustomValidity(isTooLarge ? "This is too large." : "");
  return html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<div class="quantity">
      <input inputmode="decimal" pattern="[0-9]{1,12}([.][0-9]+)?" title="A number, such as 1.5"
        ref=${check} value=${value.amount} onInput=${onInput} ...${own} ...${rest} />
      <${Select} aria-label="${label} unit" value=${value.unit}
        options=${Object.keys(value.units).map((name) => [name, name])}
        onValue=${(/** @type {string} */ unit) => onValue({ ...value, unit })} />
    </div>`}
  <//>`;
}
