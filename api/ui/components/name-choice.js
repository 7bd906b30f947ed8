// A field that chooses a disk or a snapshot, of which there may be too many to list.

import { useId } from "../vendor/preact-hooks.js";
import { html } from "../lib/html.js";
import { SelectField, TextField } from "./fields.js";

/** @import { FieldProps } from "./fields.js" */
/** @import { List } from "./pager.js" */
/** @import { Resource } from "../lib/resource.js" */

/**
 * A list of the names, or a text field that suggests them where `list` does not have them all.
 * @param {FieldProps<string> & { list: Resource<List<{ name: string }>>, none: string }} props
 *   `none` labels the empty value
 */
export function NameChoice({ list: { data, error }, none, ...field }) {
  const id = useId();
  const names = data?.items.map(({ name }) => name) ?? [];
  if (data?.next_cursor || (error && !data)) {
    return html`<${TextField} list=${id} placeholder=${none} ...${field} />
      <datalist id=${id}>${names.map((name) => html`<option value=${name} />`)}</datalist>`;
  }
  const options = [...new Set(["", ...names, field.value])].map((name) => [name, name || none]);
  return html`<${SelectField} options=${options} ...${field} />`;
}
