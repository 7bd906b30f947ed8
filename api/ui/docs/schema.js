// JSON schemas in the API reference: their type, their fields, and an example.

import { html } from "../lib/html.js";
import { Prose, inline } from "../components/prose.js";

/** @import { View } from "../lib/html.js" */
/** @import { Document, Schema } from "./openapi.js" */

/** @param {string} reference such as `#/components/schemas/Disk` */
export function nameOf(reference) {
  return reference.slice(reference.lastIndexOf("/") + 1);
}

/**
 * Follows a reference, and merges the parts of an `allOf`.
 * @param {Document} api
 * @param {Schema} schema
 * @returns {Schema}
 */
function resolve(api, schema) {
  if (schema.$ref) return resolve(api, api.components.schemas[nameOf(schema.$ref)]);
  if (!schema.allOf) return schema;
  const parts = schema.allOf.map((part) => resolve(api, part));
  return {
    description: schema.description,
    properties: Object.assign({}, ...parts.map((part) => part.properties)),
    required: parts.flatMap((part) => part.required ?? []),
  };
}

/**
 * @param {Schema} schema
 * @returns {View}
 */
export function typeOf(schema) {
  const either = (/** @type {View[]} */ types) => types.map((type, at) => [at > 0 && " | ", type]);
  if (schema.$ref) return html`<a href="#schema-${nameOf(schema.$ref)}">${nameOf(schema.$ref)}</a>`;
  if (schema.enum) return either(schema.enum.map((value) => JSON.stringify(value)));
  const choices = schema.oneOf ?? schema.anyOf;
  if (choices) return either(choices.map(typeOf));
  const types = [schema.type ?? "object"].flat();
  return either(
    types.map((type) => (type === "array" ? [typeOf(schema.items ?? {}), "[]"] : type)),
  );
}

/** @param {Schema} schema */
function limitsOf({ minimum, maximum, maxLength, pattern, default: fallback }) {
  return [
    maximum !== undefined && `${minimum ?? 0} to ${maximum}`,
    maxLength !== undefined && `at most ${maxLength} characters`,
    pattern && `matches ${pattern}`,
    fallback != null && `default ${JSON.stringify(fallback)}`,
  ].filter(Boolean);
}

/** @param {{ name: string, schema: Schema, description?: string, note?: string | false }} props */
export function Property({ name, schema, description, note }) {
  const text =
    description ?? schema.description ?? schema.oneOf?.find((one) => one.$ref)?.description;
  return html`<div>
    <dt><code>${name}</code> <span class="muted small">${note}</span></dt>
    <dd>
      <div class="type">${typeOf(schema)}</div>
      <div>${inline(text)}</div>
      <div class="muted small">${limitsOf(schema).join("; ")}</div>
    </dd>
  </div>`;
}

/** @param {{ api: Document, schema: Schema }} props */
export function Properties({ api, schema }) {
  const { properties, required = [], ...rest } = resolve(api, schema);
  if (!properties) return html`<div class="type">${typeOf(rest)}</div>`;
  const names = Object.keys(properties);
  names.sort((a, b) => Number(required.includes(b)) - Number(required.includes(a)));
  return html`<dl class="facts">
    ${names.map(
      (name) => html`<${Property} name=${name} schema=${properties[name]}
        note=${required.includes(name) && "required"} />`,
    )}
  </dl>`;
}

/** @param {{ api: Document, name: string }} props */
export function NamedSchema({ api, name }) {
  const schema = api.components.schemas[name];
  return html`<details id="schema-${name}" class="entry">
    <summary><code>${name}</code></summary>
    <div class="stack">
      <${Prose} text=${schema.description} />
      <${Properties} api=${api} schema=${schema} />
    </div>
  </details>`;
}

/**
 * The schema's example, or else a value with its required fields.
 * @param {Document} api
 * @param {Schema} unresolved
 * @returns {unknown}
 */
export function exampleOf(api, unresolved) {
  const { properties, required = [], ...schema } = resolve(api, unresolved);
  const given = schema.example ?? schema.examples?.[0] ?? schema.enum?.[0];
  if (given !== undefined) return given;
  if (properties) {
    return Object.fromEntries(required.map((name) => [name, exampleOf(api, properties[name])]));
  }
  /** @type {Record<string, unknown>} */
  const byType = { string: "…", integer: schema.minimum ?? 0, boolean: false, array: [] };
  return byType[[schema.type ?? ""].flat()[0]] ?? null;
}
