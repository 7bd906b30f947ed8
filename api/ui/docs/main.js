// The API reference: an index, a search, and every operation and schema of the OpenAPI document.

import { render } from "../vendor/preact.js";
import { useEffect, useState } from "../vendor/preact-hooks.js";
import { SearchBox } from "../components/fields.js";
import { Card } from "../components/layout.js";
import { Empty, Failure, Skeleton } from "../components/states.js";
import { capitalise } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Operation, operationsOf } from "./operation.js";
import { Prose } from "../components/prose.js";
import { NamedSchema } from "./schema.js";

/** @import { Document } from "./openapi.js" */

const DOCUMENT = "/api/v1/openapi.json";

/** Opens the operation or schema that the address names. */
function reveal() {
  const target = document.getElementById(location.hash.slice(1));
  if (target instanceof HTMLDetailsElement) target.open = true;
  target?.scrollIntoView();
}

/**
 * The operations by tag, and the schemas, that contain every word of `search`.
 * @param {Document} api
 * @param {string} search
 */
function matching(api, search) {
  const words = search.toLowerCase().split(/\s+/);
  const matches = (/** @type {unknown[]} */ ...texts) =>
    words.every((word) => texts.join(" ").toLowerCase().includes(word));
  const operations = operationsOf(api).filter((one) =>
    matches(one.method, one.path, one.summary, one.description, one.tags),
  );
  const schemas = Object.entries(api.components.schemas).filter(([name, schema]) =>
    matches(name, Object.keys(schema.properties ?? {})),
  );
  const order = (api.tags ?? []).map(({ name }) => name);
  const tags = [...Map.groupBy(operations, (one) => one.tags?.[0] ?? "other")];
  return { tags: tags.sort(([a], [b]) => order.indexOf(a) - order.indexOf(b)), schemas };
}

/** @param {{ api: Document }} props */
function Reference({ api }) {
  const [search, setSearch] = useState("");
  useEffect(() => {
    const show = () => {
      setSearch("");
      requestAnimationFrame(reveal);
    };
    show();
    addEventListener("hashchange", show);
    return () => removeEventListener("hashchange", show);
  }, []);
  const { tags, schemas } = matching(api, search);
  return html`<div class="docs">
    <nav aria-label="Contents">
      <${SearchBox} label="Search the API" value=${search} onValue=${setSearch} />
      ${tags.map(([tag]) => html`<a href="#tag-${tag}">${capitalise(tag)}</a>`)}
      ${schemas.length > 0 && html`<a href="#schemas">Schemas</a>`}
    </nav>
    <main class="stack">
      <h1>REST API <span class="muted small">version ${api.info.version}</span></h1>
      ${search === "" && html`<${Card}><${Prose} text=${api.info.description} /><//>`}
      ${tags.map(
        ([tag, operations]) => html`<section key=${tag} id="tag-${tag}" class="stack tight">
          <h2>${capitalise(tag)}</h2>
          <${Prose} text=${api.tags?.find(({ name }) => name === tag)?.description} />
          ${operations.map(
            (one) => html`<${Operation} key=${one.id} api=${api} operation=${one} />`,
          )}
        </section>`,
      )}
      ${
        schemas.length > 0 &&
        html`<section id="schemas" class="stack tight">
        <h2>Schemas</h2>
        ${schemas.map(([name]) => html`<${NamedSchema} key=${name} api=${api} name=${name} />`)}
      </section>`
      }
      ${
        tags.length + schemas.length === 0 &&
        html`<${Empty} icon="search" title="Nothing matches" />`
      }
    </main>
  </div>`;
}

/** @param {import("../lib/html.js").View} content */
function show(content) {
  const page = html`
    <header class="docs-header">
      <a class="brand grow" href="/">Hedgerow</a>
      <a href=${DOCUMENT}>openapi.json</a>
      <a href="/">Console</a>
    </header>
    ${content}
  `;
  render(page, /** @type {HTMLElement} */ (document.getElementById("app")));
}

async function load() {
  show(html`<main class="docs-waiting"><${Skeleton} /></main>`);
  try {
    const response = await fetch(DOCUMENT);
    if (!response.ok) throw new Error(`${DOCUMENT}: status ${response.status}`);
    show(html`<${Reference} api=${await response.json()} />`);
  } catch (error) {
    show(html`<main class="docs-waiting"><${Failure} error=${error} onRetry=${load} /></main>`);
  }
}

void load();
