// The frame of the console: the navigation, the account, and the page of the current route.

import {
  useEffect,
  useErrorBoundary,
  useLayoutEffect,
  useRef,
  useState,
} from "../vendor/preact-hooks.js";
import { hasCode } from "../lib/api.js";
import { capitalise } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { link, route } from "../lib/router.js";
import { may, signOut } from "../lib/session.js";
import { useStore } from "../lib/store.js";
import { theme } from "../lib/theme.js";
import { isPlugIn } from "../lib/vsphere.js";
import { NAVIGATION } from "../pages/index.js";
import { DialogHost } from "./dialog.js";
import { Segments } from "./fields.js";
import { keepFocus } from "./focus.js";
import { Icon } from "./icon.js";
import { Badge, Button, Card, Page } from "./layout.js";
import { Empty, Failure } from "./states.js";
import { Toasts } from "./toasts.js";
import { Transfers } from "./transfers.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Section } from "../pages/index.js" */

/** The count of alerts is polled on every page, so less often than a page's own data. */
const ALERTS_POLL_MS = 15_000;

const isAllowed = (/** @type {Section} */ { needs }) => needs === undefined || may(needs);

const SECTIONS = Object.values(NAVIGATION).flat();

/** @param {Section} [section] */
function parentOf(section) {
  return SECTIONS.find((other) => other.id === section?.below && isAllowed(other));
}

/** @param {{ identity: Api.Identity }} props */
export function Shell({ identity }) {
  const { section, item } = useStore(route);
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const focusMain = () => main.current?.focus({ preventScroll: true });
  useEffect(() => {
    scrollTo(0, 0);
    focusMain();
  }, [section, item]);
  useLayoutEffect(() => keepFocus(/** @type {HTMLElement} */ (main.current)), []);
  return html`<div class="shell">
    <${Sidebar} identity=${identity} section=${section} onSkip=${focusMain} />
    <main ref=${main} tabindex="-1">
      <${CurrentPage} key="${section}/${item}" section=${section} item=${item} />
    </main>
    <${DialogHost} />
    <${Toasts}><${Transfers} /><//>
  </div>`;
}

/** @param {{ section: string, item?: string }} props */
function CurrentPage({ section, item }) {
  const [error, reset] = useErrorBoundary((cause) => console.error(cause));
  if (error) {
    return html`<${Page} title="Something went wrong">
      <${Card}><${Failure} error=${error} onRetry=${reset} /><//>
    <//>`;
  }
  const found = SECTIONS.find(({ id }) => id === section);
  const page = found && isAllowed(found) && (item === undefined ? found.page : found.detail);
  if (page) return html`<${page} item=${item} />`;
  const home = html`<a class="button" href=${link("")}>Go to the dashboard</a>`;
  return html`<${Page} title="Page not found">
    <${Card}>
      <${Empty} icon="search" title="There is nothing here" action=${home}>
        The address is wrong, or your role does not include this page.
      <//>
    <//>
  <//>`;
}

/** @param {{ identity: Api.Identity, section: string, onSkip: () => void }} props */
function Sidebar({ identity, section, onSkip }) {
  const [open, setOpen] = useState(false);
  const close = () => setOpen(false);
  const onKeyDown = (/** @type {KeyboardEvent} */ { key }) => key === "Escape" && close();
  const current = parentOf(SECTIONS.find(({ id }) => id === section))?.id ?? section;
  const entry = (/** @type {Section} */ { id, label, icon }) =>
    html`<a key=${id} href=${link(id)} aria-current=${id === current ? "page" : undefined}>
      <${Icon} name=${icon} />${label}${id === "alerts" && html`<${AlertCount} />`}
    </a>`;
  const groups = Object.entries(NAVIGATION).map(([title, sections]) => {
    const entries = sections.filter((it) => isAllowed(it) && !parentOf(it)).map(entry);
    return [title && entries.length > 0 && html`<div class="nav-group">${title}</div>`, entries];
  });
  return html`<header class="sidebar ${open ? "open" : ""}" onKeyDown=${onKeyDown}>
    <${Button} kind="skip" onClick=${onSkip}>Skip to the content<//>
    <div class="sidebar-content">
      <div class="sidebar-top">
        <a class="brand" href=${link("")} onClick=${close}>Hedgerow</a>
        <${Button} kind="quiet" icon=${open ? "close" : "menu"} label="Menu" aria-expanded=${open}
          onClick=${() => setOpen(!open)} />
      </div>
      <nav aria-label="Sections" onClick=${close}>
        ${groups}
        ${!isPlugIn && html`<a href="/api/docs"><${Icon} name="code" />API reference</a>`}
      </nav>
      <${Account} identity=${identity} />
    </div>
  </header>`;
}

function AlertCount() {
  const { data, error } = useResource("/alerts", ALERTS_POLL_MS);
  // A cluster without a quorum cannot list its alerts, not even `no_quorum`.
  if (hasCode(error, "unavailable")) return html`<${Badge} tone="bad">Critical<//>`;
  /** @type {Api.Alert[]} */
  const alerts = data?.items ?? [];
  const tone = alerts.some(({ severity }) => severity === "critical") ? "bad" : "warn";
  return alerts.length > 0 && html`<${Badge} tone=${tone}>${alerts.length}<//>`;
}

/** @param {{ identity: Api.Identity }} props */
function Account({ identity: { name, role, tenant } }) {
  const options = ["light", "dark", "system"].map((id) => [
    id,
    html`<${Icon} name=${id} /><span class="visually-hidden">${capitalise(id)}</span>`,
  ]);
  return html`<div class="account">
    <div class="row">
      <div class="grow">
        <strong class="clamp">${name}</strong>
        <div class="muted small clamp">${capitalise(role)} ${tenant}</div>
      </div>
      <${Button} kind="quiet" icon="logout" label="Sign out" onClick=${() => signOut()} />
    </div>
    <${Segments} label="Theme" hideLabel options=${options} value=${useStore(theme)}
      onValue=${(/** @type {string} */ id) => theme.set(id)} />
  </div>`;
}
