// One operation in the API reference: its parameters, its bodies, and a curl command.

import { useState } from "../vendor/preact-hooks.js";
import { Copyable } from "../components/copy.js";
import { shellQuote } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Prose, inline } from "../components/prose.js";
import { Properties, Property, exampleOf, nameOf, typeOf } from "./schema.js";

/** @import * as OpenApi from "./openapi.js" */
/** @typedef {OpenApi.Operation & { id: string, method: string, path: string }} Located */

/** @type {Record<string, string>} */
const TONES = { GET: "info", POST: "ok", PUT: "warn", PATCH: "warn", DELETE: "bad" };

/**
 * @param {OpenApi.Document} api
 * @returns {Located[]}
 */
export function operationsOf(api) {
  return Object.entries(api.paths).flatMap(([path, methods]) =>
    Object.keys(TONES).flatMap((method) => {
      const one = methods[method.toLowerCase()];
      return one ? { ...one, id: one.operationId, method, path } : [];
    }),
  );
}

/** @param {OpenApi.Body} [body] */
function schemaOf(body) {
  return Object.values(body?.content ?? {})[0]?.schema;
}

/**
 * @param {OpenApi.Document} api
 * @param {Located} operation
 */
function curl(api, { method, path, requestBody }) {
  const schema = schemaOf(requestBody);
  const url = location.origin + path.replace(/\{(\w+)\}/g, (_, name) => name.toUpperCase());
  const lines = [
    `curl ${method === "GET" ? "" : `-X ${method} `}${shellQuote(url)}`,
    '-H "Authorization: Bearer $TOKEN"',
    schema && `--json ${shellQuote(JSON.stringify(exampleOf(api, schema)))}`,
  ];
  return lines.filter(Boolean).join(" \\\n  ");
}

/** @param {{ api: OpenApi.Document, operation: Located }} props */
function Details({ api, operation }) {
  const { description, parameters = [], requestBody, responses } = operation;
  const request = schemaOf(requestBody);
  const response = (/** @type {[string, OpenApi.Body]} */ [status, given]) => {
    const body = (given.$ref && api.components.responses?.[nameOf(given.$ref)]) || given;
    const schema = status < "400" && schemaOf(body);
    return html`<div>
      <dt><code class="toned ${status < "400" ? "ok" : "neutral"}">${status}</code></dt>
      <dd>
        ${schema && html`<div class="type">${typeOf(schema)}</div>`}${inline(body.description)}
      </dd>
    </div>`;
  };
  return html`<div class="stack">
    <${Prose} text=${description} />
    <${Copyable} label="the command" text=${curl(api, operation)} />
    ${
      parameters.length > 0 &&
      html`<h3>Parameters</h3>
      <dl class="facts">
        ${parameters.map((one) => html`<${Property} ...${one} note="in the ${one.in}" />`)}
      </dl>`
    }
    ${request && html`<h3>Request body</h3><${Properties} api=${api} schema=${request} />`}
    <h3>Responses</h3>
    <dl class="facts">${Object.entries(responses).map(response)}</dl>
  </div>`;
}

/** @param {{ api: OpenApi.Document, operation: Located }} props */
export function Operation({ api, operation }) {
  const { id, method, path, summary } = operation;
  const [wasOpened, setWasOpened] = useState(false);
  return html`<details id=${id} class="entry" onToggle=${() => setWasOpened(true)}>
    <summary>
      <span class="badge method ${TONES[method]}">${method}</span>
      <code>${path.replace(/^\/api\/v1/, "")}</code>
      <span class="muted">${inline(summary)}</span>
    </summary>
    ${wasOpened && html`<${Details} api=${api} operation=${operation} />`}
  </details>`;
}
