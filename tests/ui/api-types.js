// Derives TypeScript types from docs/openapi-schemas.json, so that a change of the API that the UI
// has not followed fails the type check.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";

/** @import { Schema } from "../../api/ui/docs/openapi.js" */

/**
 * @param {Schema} schema
 * @returns {string}
 */
function typeOf(schema) {
  const choices = schema.oneOf ?? schema.anyOf;
  if (schema.$ref) return schema.$ref.slice(schema.$ref.lastIndexOf("/") + 1);
  if (schema.enum) return schema.enum.map((value) => JSON.stringify(value)).join(" | ");
  if (schema.allOf) return schema.allOf.map((part) => `(${typeOf(part)})`).join(" & ");
  if (choices) return choices.map(typeOf).join(" | ");
  const named = (/** @type {string} */ type) => {
    if (type === "array") return `Array<${typeOf(schema.items ?? {})}>`;
    if (type === "object") return objectOf(schema);
    return type === "integer" ? "number" : type;
  };
  return [schema.type ?? "unknown"].flat().map(named).join(" | ");
}

/** @param {Schema} schema */
function objectOf({ properties = {}, required = [] }) {
  const fields = Object.entries(properties).map(
    ([name, schema]) => `${name}${required.includes(name) ? "" : "?"}: ${typeOf(schema)};`,
  );
  return `{ ${fields.join(" ")} }`;
}

const source = readFileSync(new URL("../../docs/openapi-schemas.json", import.meta.url), "utf8");
const types = Object.entries(JSON.parse(source).components.schemas).map(
  ([name, schema]) => `export type ${name} = ${typeOf(schema)};\n`,
);
mkdirSync(new URL("generated", import.meta.url), { recursive: true });
writeFileSync(new URL("generated/api.d.ts", import.meta.url), types.join(""));
