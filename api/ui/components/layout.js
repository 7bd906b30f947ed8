// The building blocks of a page: its header, cards, lists of facts, badges and meters.

import { useEffect, useRef, useState } from "../vendor/preact-hooks.js";
import { UNKNOWN, absoluteTime, relativeTime } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Icon } from "./icon.js";
import { withCommands } from "./prose.js";

/** @import { View } from "../lib/html.js" */
/** @typedef {"ok" | "warn" | "bad" | "info" | "neutral"} Tone */

/** The cluster warns of a pool at this use. */
const WARNING_PERCENT = 80;
const CRITICAL_PERCENT = 95;

/**
 * @param {{ title: string, summary?: View, badges?: View, actions?: View,
 *   parent?: { href: string, label: string }, children: View }} props
 */
export function Page({ title, summary, badges, actions, parent, children }) {
  useEffect(() => {
    document.title = `${title} · Hedgerow`;
  }, [title]);
  return html`
    <header class="page-header">
      <div class="page-heading">
        ${
          parent &&
          html`<a class="back" href=${parent.href}><${Icon} name="left" />${parent.label}</a>`
        }
        <div class="row"><h1>${title}</h1>${badges}</div>
        ${summary && html`<p class="muted user-text">${summary}</p>`}
      </div>
      ${actions && html`<div class="row">${actions}</div>`}
    </header>
    <div class="stack">${children}</div>
  `;
}

/** @param {{ title?: View, summary?: View, actions?: View, children: View }} props */
export function Card({ title, summary, actions, children }) {
  return html`<section class="card">
    ${
      title &&
      html`<header class="card-header">
      <div><h2>${title}</h2>${summary && html`<p class="muted">${summary}</p>`}</div>
      ${actions && html`<div class="row">${actions}</div>`}
    </header>`
    }
    ${children}
  </section>`;
}

/** @param {{ label: string, value: View, detail?: View, children?: View }} props */
export function Stat({ label, value, detail, children }) {
  return html`<div class="card stat">
    <div class="stat-label">${label}</div>
    <div class="stat-value">${value}</div>
    ${children}
    ${detail && html`<div class="muted small">${detail}</div>`}
  </div>`;
}

/** @param {{ rows: ([string, View] | false)[] }} props a false row is left out */
export function Facts({ rows }) {
  return html`<dl class="facts">
    ${rows.map((row) => row && html`<div><dt>${row[0]}</dt><dd>${row[1] ?? UNKNOWN}</dd></div>`)}
  </dl>`;
}

/** @param {{ tone?: Tone, icon?: string, children: View }} props */
export function Badge({ tone = "neutral", icon, children }) {
  const mark = icon
    ? html`<${Icon} name=${icon} />`
    : tone !== "neutral" && html`<i class="dot" />`;
  return html`<span class="badge ${tone}">${mark}${children}</span>`;
}

/** @param {{ tone: Tone, action?: View, children: View }} props text may be a server's message */
export function Notice({ tone, action, children }) {
  const parts = [children].flat().map((one) => (typeof one === "string" ? withCommands(one) : one));
  return html`<div class="notice ${tone}" role=${tone === "bad" ? "alert" : undefined}>
    <${Icon} name=${tone} />
    <div class="grow">${parts}</div>
    ${action}
  </div>`;
}

/** @param {number} percent the share of some space that is in use */
export function spaceTone(percent) {
  if (percent >= CRITICAL_PERCENT) return "bad";
  return percent >= WARNING_PERCENT ? "warn" : "accent";
}

/**
 * A horizontal bar. Without a `tone` it shows space, and changes colour as that runs out.
 * @param {{ percent: number, label: string, tone?: string, role?: string }} props
 */
export function Meter({ percent, label, tone = spaceTone(percent), role = "meter" }) {
  const shown = Math.max(0, Math.min(100, percent || 0));
  return html`<div class="meter ${tone}" role=${role} aria-label=${label}
    aria-valuenow=${Math.round(shown)} aria-valuemin="0" aria-valuemax="100">
    ${shown > 0 && html`<div style=${{ width: `${shown}%` }} />`}
  </div>`;
}

/** @param {{ time?: string | null }} props */
export function Ago({ time }) {
  if (!time) return UNKNOWN;
  return html`<time datetime=${time} title=${absoluteTime(time)}>${relativeTime(time)}</time>`;
}

/**
 * A button whose `onClick` returns a promise is busy until that settles. The second click of a
 * double click counts only after a finished step of the same button, as on Next. So it neither
 * repeats a request, nor confirms a dialog that has opened under the pointer.
 * @param {{ kind?: string, icon?: string, label?: string, children?: View,
 *   onClick?: () => unknown, disabled?: boolean, type?: string }} props
 *   `kind` is any of "primary", "danger", "quiet" and "small"; `label` is for assistive technology
 */
export function Button({ kind = "", icon, label, children, onClick, ...rest }) {
  const [busy, setBusy] = useState(false);
  const repeats = useRef(false);
  const click = (/** @type {MouseEvent} */ event) => {
    if (busy || (event.detail > 1 && !repeats.current)) return event.preventDefault();
    const work = onClick?.();
    repeats.current = onClick !== undefined && !(work instanceof Promise);
    if (!(work instanceof Promise)) return;
    setBusy(true);
    void work.finally(() => setBusy(false));
  };
  return html`<button type="button" class="button ${kind} ${children ? "" : "square"}"
    aria-label=${label} title=${children ? undefined : label} aria-busy=${busy || undefined}
    onClick=${click} ...${rest}>
    ${icon && !busy && html`<${Icon} name=${icon} />`}${children}
  </button>`;
}

/** @param {{ tone: Tone, label: string }} status */
export function statusBadge({ tone, label }) {
  return html`<${Badge} tone=${tone}>${label}<//>`;
}

/** @param {{ last_used_at?: string | null }} keyOrToken */
export function lastUse({ last_used_at: time }) {
  return time ? html`<${Ago} time=${time} />` : html`<span class="muted">Not yet</span>`;
}
