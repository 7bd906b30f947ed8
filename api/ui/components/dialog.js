// Modal dialogs. The browser's <dialog> traps the focus, closes on Escape and returns the focus.

import { useId, useLayoutEffect, useRef, useState } from "../vendor/preact-hooks.js";
import { html } from "../lib/html.js";
import { InDialog, whileChanging } from "../lib/resource.js";
import { route } from "../lib/router.js";
import { Conflict } from "../lib/seen.js";
import { session } from "../lib/session.js";
import { Store, useStore } from "../lib/store.js";
import { Checkbox } from "./fields.js";
import { Button, Facts, Notice } from "./layout.js";
import { withCommands } from "./prose.js";
import { toast } from "./toasts.js";

/** @import { View } from "../lib/html.js" */
/** @import { Tagged } from "../lib/seen.js" */
/** @typedef {{ warning: string, label: string }} Question a risk, and the words that accept it */

const current = new Store(/** @type {View} */ (null));
/** @type {{ component: (props: any) => View, props: any }} */
let opened = { component: () => null, props: {} };
route.subscribe(closeDialog);
// Work that a sign-out has ended may open a dialog with its results.
session.subscribe(closeDialog);

/**
 * Shows a dialog in place of the open one.
 * @template P
 * @param {(props: P) => View} component renders a `Dialog` or a `FormDialog`
 * @param {P} props
 */
export function openDialog(component, props) {
  opened = { component, props };
  current.set(html`<${component} key=${Symbol()} ...${props} />`);
}

/**
 * Returns what opens the dialog again with its object's present state, if the object is a prop.
 * @param {Conflict} conflict
 */
function restart({ was, now, isNewer }) {
  const { component, props } = opened;
  const key = Object.keys(props).find((name) => props[name] === was);
  return isNewer && key ? () => openDialog(component, { ...props, [key]: now }) : undefined;
}

/**
 * Says how the object differs from what the dialog shows, and offers a way on.
 * @param {{ conflict: Conflict, overwrite?: string, onOverwrite: () => void }} props
 */
function ConflictNotice({ conflict, overwrite, onOverwrite }) {
  const rows = conflict.differences.map(([label, now, was]) => [
    label,
    html`${now}${was && html`<div class="muted small">Was: ${was}</div>`}`,
  ]);
  const canOverwrite = overwrite && conflict.now && (conflict.isNewer || !conflict.was);
  const label = canOverwrite ? overwrite : "Start again";
  const onClick = canOverwrite ? onOverwrite : restart(conflict);
  return html`<${Notice} tone="bad">
    <div class="stack tight conflict">
      <p>${withCommands(conflict.message)}</p>
      ${rows.length > 0 && html`<${Facts} rows=${rows} />`}
      ${onClick && html`<div><${Button} kind="small" onClick=${onClick}>${label}<//></div>`}
    </div>
  <//>`;
}

export function closeDialog() {
  current.set(null);
}

export function DialogHost() {
  return html`<${InDialog.Provider} value=${true}>${useStore(current)}<//>`;
}

/** @param {{ title: string, wide?: boolean, children: View }} props */
export function Dialog({ title, wide, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const id = useId();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    // Without a field, Cancel gets the focus, so that Enter confirms nothing by accident.
    const first = dialog?.querySelector(":is(input, select, textarea):enabled, footer button");
    if (first instanceof HTMLElement) first.focus();
    // Warnings that load later, or a phone's keyboard, must not push the field below the footer.
    const body = dialog?.querySelector(".dialog-body");
    const reveal = () => {
      if (body?.contains(document.activeElement) && document.activeElement === first)
        first?.scrollIntoView({ block: "nearest" });
    };
    const sizes = new ResizeObserver(reveal);
    for (const box of body ? [body, ...body.children] : []) sizes.observe(box);
    return () => {
      sizes.disconnect();
      dialog?.close();
    };
  }, []);
  // A dialog that was replaced gets its close event when the next one is already open.
  const onClose = () => element.current?.isConnected && closeDialog();
  return html`<dialog ref=${element} class=${wide ? "wide" : ""} aria-labelledby=${id}
    onClose=${onClose}>
    <header>
      <h2 id=${id}>${title}</h2>
      <${Button} kind="quiet" icon="close" label="Close" onClick=${closeDialog} />
    </header>
    ${children}
  </dialog>`;
}

/**
 * `ask` is set while the question has not been shown. One that goes or changes is forgotten.
 * @param {Question | false} [question]
 */
function useConsent(question) {
  const [last, setLast] = useState({ warning: "", state: "unasked" });
  const warning = question ? question.warning : "";
  const setState = (/** @type {string} */ state) => setLast({ warning, state });
  const state = last.warning === warning ? last.state : "unasked";
  if (last.warning !== warning) setState("unasked");
  if (!question) return {};
  if (state === "unasked") return { ask: () => setState("asked") };
  const onValue = (/** @type {boolean} */ isGiven) => setState(isGiven ? "given" : "asked");
  const view = html`<${Consent} ...${question} value=${state === "given"} onValue=${onValue} />`;
  return { view, isAwaited: state === "asked" };
}

/** @param {Question & { value: boolean, onValue: (isGiven: boolean) => void }} props */
function Consent({ warning, ...field }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const id = useId();
  // The submit button, which may have had the focus, is disabled now.
  useLayoutEffect(() => element.current?.querySelector("input")?.focus(), []);
  return html`<${Notice} tone="warn">
    <div ref=${element} class="stack tight">
      <p id=${id}>${withCommands(warning)}</p>
      <${Checkbox} aria-describedby=${id} ...${field} />
    </div>
  <//>`;
}

/**
 * A dialog that makes a change. It stays open with the error if `onSubmit` rejects. Otherwise it
 * closes, unless `onSubmit` opened another, and shows the text that `onSubmit` resolves to.
 * With a `question`, the first submission only asks it, and the next needs the user's consent.
 * After a `Conflict`, the button `overwrite` submits again, and gives `onSubmit` the present state.
 * @param {{ title: string, action: string, danger?: boolean, wide?: boolean, note?: View,
 *   disabled?: boolean, question?: Question | false, overwrite?: string,
 *   onSubmit: (present?: Tagged | null) => Promise<string | void>, children: View }} props
 */
export function FormDialog({ title, action, danger, wide, note, onSubmit, children, ...props }) {
  const consent = useConsent(props.question);
  const disabled = props.disabled || consent.isAwaited;
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {Error | null} */ (null));
  const save = async (/** @type {Tagged | null | undefined} */ present) => {
    if (busy || disabled) return;
    if (consent.ask) return consent.ask();
    const own = current.value;
    setBusy(true);
    setError(null);
    try {
      const message = await whileChanging(() => onSubmit(present));
      if (message) toast(message);
      if (current.value === own) closeDialog();
    } catch (cause) {
      const failure = /** @type {Error} */ (cause);
      if (current.value === own) setError(failure);
      else toast(failure.message, "bad");
    }
    setBusy(false);
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    void save(undefined);
  };
  const notice =
    error instanceof Conflict
      ? html`<${ConflictNotice} conflict=${error} overwrite=${props.overwrite}
          onOverwrite=${() => save(error.now)} />`
      : error && html`<${Notice} tone="bad">${error.message}<//>`;
  // A field in a closed <details> cannot show why it is invalid.
  const reveal = (/** @type {Event} */ event) =>
    /** @type {Element} */ (event.target).closest("details")?.setAttribute("open", "");
  return html`<${Dialog} title=${title} wide=${wide}>
    <form onSubmit=${submit} onInvalidCapture=${reveal} autocomplete="off">
      <div class="dialog-body">${children}</div>
      ${consent.view}
      ${notice}
      <footer>
        ${note && html`<p class="muted small grow">${note}</p>`}
        <${Button} onClick=${closeDialog}>Cancel<//>
        <${Button} type="submit" kind=${danger || consent.view ? "primary danger" : "primary"}
          disabled=${disabled} aria-busy=${busy}>${action}<//>
      </footer>
    </form>
  <//>`;
}

/**
 * Asks before a destructive action.
 * @param {{ title: string, action: string, text: View, onSubmit: () => Promise<string> }} question
 */
export function confirmAction({ text, ...rest }) {
  openDialog(FormDialog, { ...rest, danger: true, children: html`<p>${text}</p>` });
}
