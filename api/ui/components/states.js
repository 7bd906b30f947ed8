// What a page shows while it has no data: the loading, empty and error states.

import { hasCode } from "../lib/api.js";
import { html } from "../lib/html.js";
import { reloadAll } from "../lib/resource.js";
import { Icon } from "./icon.js";
import { Button } from "./layout.js";
import { withCommands } from "./prose.js";

/** @import { View } from "../lib/html.js" */
/** @import { Resource } from "../lib/resource.js" */

/** @param {{ icon: string, title: string, tone?: string, action?: View, children?: View }} props */
export function Empty({ icon, title, tone = "accent", action, children }) {
  return html`<div class="empty">
    <span class="emblem ${tone}"><${Icon} name=${icon} /></span>
    <p class="empty-title">${title}</p>
    ${children && html`<p class="muted">${children}</p>`}
    ${action}
  </div>`;
}

export function Skeleton() {
  return html`<div class="skeleton" role="status" aria-label="Loading"><i /><i /><i /><i /></div>`;
}

/** @param {{ error: Error, onRetry?: () => void }} props */
export function Failure({ error, onRetry = reloadAll }) {
  if (hasCode(error, "needs_upgrade")) {
    return html`<${Empty} icon="info" tone="info" title="This needs an upgrade of the cluster">
      ${withCommands(error.message)}
    <//>`;
  }
  const retry = html`<${Button} onClick=${onRetry}>Try again<//>`;
  return html`<div role="alert">
    <${Empty} icon="bad" tone="bad" title="This could not be loaded" action=${retry}>
      ${withCommands(error.message)}
    <//>
  </div>`;
}

/**
 * Renders `children` with a resource's data once there is some, or else its error.
 * @template T
 * @param {{ resource: Resource<T>, children: (data: T) => View }} props
 */
export function Loaded({ resource: { data, error }, children }) {
  if (data === undefined) return error ? html`<${Failure} error=${error} />` : Skeleton();
  return children(data);
}
