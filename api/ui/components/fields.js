// Labelled form fields, and the hook that holds their values.

import { useId, useState } from "../vendor/preact-hooks.js";
import { html } from "../lib/html.js";
import { Icon } from "./icon.js";

/** @import { View } from "../lib/html.js" */
/** @typedef {{ currentTarget: HTMLInputElement }} InputEvent */
/** @typedef {[value: string, label: string][]} Options */

/**
 * @template T
 * @typedef {{ label: string, hint?: View, value: T, onValue: (value: T) => void }} FieldProps
 */

/**
 * @template V
 * @typedef {object} Form
 * @property {V} values
 * @property {(change: Partial<V>) => void} set
 * @property {<K extends keyof V>(key: K) => { value: V[K], onValue: (value: V[K]) => void }} bind
 *   gives the props that tie a field to a value
 */

/**
 * @template {object} V
 * @param {V} initial
 * @returns {Form<V>}
 */
export function useForm(initial) {
  const [values, setValues] = useState(initial);
  const set = (/** @type {object} */ change) => setValues((old) => ({ ...old, ...change }));
  return {
    values,
    set,
    bind: (key) => ({ value: values[key], onValue: (value) => set({ [key]: value }) }),
  };
}

/** @param {{ label: string, hint?: View, children: (attributes: object) => View }} props */
export function Field({ label, hint, children }) {
  const id = useId();
  return html`<div class="field">
    <label for=${id}>${label}</label>
    ${children({ id, "aria-describedby": hint ? `${id}-hint` : undefined })}
    ${hint && html`<p id="${id}-hint" class="hint">${hint}</p>`}
  </div>`;
}

/** @param {FieldProps<string> & { rows?: number }} props others go to the element */
export function TextField({ label, hint, value, onValue, ...rest }) {
  return html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<${rest.rows ? "textarea" : "input"} value=${value}
      autocapitalize="off" spellcheck=${false} ...${own} ...${rest}
      onInput=${(/** @type {InputEvent} */ event) => onValue(event.currentTarget.value)} />`}
  <//>`;
}

/** @param {Omit<FieldProps<string>, "label">} props the name of a disk, tenant or class */
export function NameField(props) {
  const rule = "Lower-case letters, digits, hyphens and dots.";
  // Not "." or "..", which a browser removes from the path of a URL.
  const pattern = String.raw`(?!\.\.?$)[a-z0-9.\-]+`;
  return html`<${TextField} label="Name" required pattern=${pattern} title=${rule} hint=${rule}
    ...${props} />`;
}

/** @param {Omit<FieldProps<string>, "label"> & { options: Options }} props */
export function Select({ value, onValue, options, ...rest }) {
  return html`<select value=${value} ...${rest}
    onChange=${(/** @type {InputEvent} */ event) => onValue(event.currentTarget.value)}>
    ${options.map(([key, text]) => html`<option key=${key} value=${key}>${text}</option>`)}
  </select>`;
}

/** @param {FieldProps<string> & { options: Options }} props */
export function SelectField({ label, hint, ...rest }) {
  return html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<${Select} ...${own} ...${rest} />`}
  <//>`;
}

/**
 * Radio buttons, drawn as one row of segments.
 * @param {FieldProps<string> & { options: [string, View][], hideLabel?: boolean }} props
 */
export function Segments({ label, hint, value, onValue, options, hideLabel }) {
  const name = useId();
  return html`<fieldset class="field">
    <legend class=${hideLabel ? "visually-hidden" : undefined}>${label}</legend>
    <div class="segments">
      ${options.map(
        ([key, text]) => html`<label key=${key}>
          <input type="radio" name=${name} checked=${key === value}
            onChange=${() => onValue(key)} />
          ${text}
        </label>`,
      )}
    </div>
    ${hint && html`<p class="hint">${hint}</p>`}
  </fieldset>`;
}

/** @param {FieldProps<boolean>} props */
export function Checkbox({ label, hint, value, onValue, ...rest }) {
  return html`<label class="checkbox">
    <input type="checkbox" checked=${value} ...${rest}
      onChange=${(/** @type {InputEvent} */ event) => onValue(event.currentTarget.checked)} />
    <span>${label}${hint && html`<span class="hint">${hint}</span>`}</span>
  </label>`;
}

/**
 * A checkbox for each option; the value lists those that are checked.
 * @param {FieldProps<string[]> & { options: string[] }} props
 */
export function Checkboxes({ label, hint, value, onValue, options }) {
  const toggle = (/** @type {string} */ option) => (/** @type {boolean} */ checked) =>
    onValue(checked ? [...value, option] : value.filter((other) => other !== option));
  return html`<fieldset class="field">
    <legend>${label}</legend>
    <div class="checkboxes">
      ${[...new Set([...options, ...value])].sort().map(
        (one) => html`<${Checkbox} key=${one} label=${one} value=${value.includes(one)}
          onValue=${toggle(one)} />`,
      )}
    </div>
    ${hint && html`<p class="hint">${hint}</p>`}
  </fieldset>`;
}

/** @param {FieldProps<string>} props */
export function SearchBox({ label, value, onValue }) {
  return html`<div class="search">
    <${Icon} name="search" />
    <input type="search" aria-label=${label} placeholder=${label} value=${value} maxlength="128"
      autocapitalize="off" spellcheck=${false}
      onInput=${(/** @type {InputEvent} */ event) => onValue(event.currentTarget.value)} />
  </div>`;
}

/** @param {{ title: string, summary: string, open?: boolean, children: View }} props */
export function Disclosure({ title, summary, open, children }) {
  return html`<details class="disclosure" open=${open}>
    <summary>
      <${Icon} name="right" /><strong>${title}</strong><span class="muted small">${summary}</span>
    </summary>
    <div class="stack">${children}</div>
  </details>`;
}
