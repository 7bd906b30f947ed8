// A field for a number with a unit: a size, a rate or a duration.

import { html } from "../lib/html.js";
import { Field, Select } from "./fields.js";

/** @import { FieldProps, InputEvent } from "./fields.js" */
/** @typedef {Record<string, number>} Units The factor of each unit, smallest first. */
/** @typedef {{ amount: string, unit: string, units: Units }} Quantity */

export const SIZE_UNITS = { MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 };
export const RATE_UNITS = { "KiB/s": 2 ** 10, "MiB/s": 2 ** 20, "GiB/s": 2 ** 30 };
export const TIME_UNITS = { seconds: 1, minutes: 60, hours: 3600, days: 86_400 };

/**
 * A value in the largest unit that divides it. Without a value the field is empty.
 * @param {number | null | undefined} value
 * @param {Units} units
 * @returns {Quantity}
 */
export function quantity(value, units) {
  const names = Object.keys(units);
  if (value == null) return { amount: "", unit: names[1], units };
  const unit = names.findLast((name) => value % units[name] === 0) ?? names[0];
  return { amount: String(value / units[unit]), unit, units };
}

/**
 * The value in the base unit, rounded up to a multiple of `step`; null if the field is empty.
 * @param {Quantity} quantity
 * @param {number} [step]
 */
export function valueOf({ amount, unit, units }, step = 1) {
  return amount === "" ? null : Math.ceil((Number(amount) * units[unit]) / step) * step;
}

/** @param {FieldProps<Quantity>} props others go to the number's element */
export function QuantityField({ label, hint, value, onValue, ...rest }) {
  const onInput = (/** @type {InputEvent} */ event) =>
    onValue({ ...value, amount: event.currentTarget.value });
  return html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<div class="quantity">
      <input inputmode="decimal" pattern="[0-9]{1,12}([.][0-9]+)?" title="A number, such as 1.5"
        value=${value.amount} onInput=${onInput} ...${own} ...${rest} />
      <${Select} aria-label="${label} unit" value=${value.unit}
        options=${Object.keys(value.units).map((name) => [name, name])}
        onValue=${(/** @type {string} */ unit) => onValue({ ...value, unit })} />
    </div>`}
  <//>`;
}
