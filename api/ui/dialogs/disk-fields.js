// The settings that the dialogs for a new and for an existing disk share.

import { useEffect, useId, useState } from "../vendor/preact-hooks.js";
import { Checkbox, Checkboxes, Disclosure, SelectField, TextField } from "../components/fields.js";
import { useList } from "../components/pager.js";
import { path } from "../lib/api.js";
import { changes } from "../lib/changes.js";
import { html } from "../lib/html.js";
import {
  DEFAULT_POLICY,
  copiesSummary,
  isDefaultPolicy,
  policySummary,
  qosSummary,
} from "../lib/labels.js";
import { useResource } from "../lib/resource.js";
import { may, session } from "../lib/session.js";
import { AccessRules, accessChange, accessValues, handover } from "./access-fields.js";
import { PolicyFields, QosFields, policyOf, policyValues, qosOf } from "./policy-fields.js";
import { scheduleOf, scheduleValues } from "./schedule-fields.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @import { View } from "../lib/html.js" */
/** @typedef {ReturnType<typeof diskValues>} DiskValues */

/** With more classes than this, a list takes the place of the cards. */
const CLASS_CARDS_MAX = 7;
/** The choices beside the classes. No class can have these names. */
const [DEFAULT, CUSTOM] = ["Default", "Custom"];
/** A disk in which one of these is changed no longer has its class's policy. */
const SET_BY_CLASS = [
  "copies",
  "placement",
  "residence",
  "compression",
  "codec",
  "deduplication",
  "clientCache",
  "erasure",
  "erasureAfter",
];

/** @param {Api.DiskDetails} [disk] */
export function diskValues(disk) {
  return {
    description: disk?.description ?? "",
    tenant: disk?.tenant ?? "",
    dropsGrants: false,
    className: disk?.class ?? "",
    sites: disk?.data_centres ?? [],
    isProtected: disk?.protected ?? false,
    ...policyValues(disk),
    ...accessValues(disk?.access),
    ...scheduleValues(disk?.schedule),
  };
}

/**
 * The settings as the API names them, without access rules, QoS limits and schedule.
 * @param {DiskValues} values
 */
export function settingsOf(values) {
  return {
    description: values.description,
    tenant: values.tenant || null,
    class: values.className || null,
    data_centres: values.sites,
    protected: values.isProtected,
    ...policyOf(values),
  };
}

/**
 * @param {string} name
 * @param {number} size
 * @param {DiskValues} values
 * @returns {Api.DiskSpec}
 */
export function diskSpec(name, size, values) {
  return {
    name,
    size_bytes: size,
    ...settingsOf(values),
    access: accessChange(diskValues(), values),
    qos: qosOf(values),
    schedule: scheduleOf(values) ?? undefined,
  };
}

/**
 * What the user changed, without the schedule. A form asks the `ownerQuestion` first.
 * @param {Api.DiskKind} kind
 * @param {DiskValues} before
 * @param {DiskValues} after
 */
export function diskChange(kind, before, after) {
  const change = {
    ...changes(settingsOf(before), settingsOf(after)),
    access: accessChange(before, after),
    ...handover(kind, before, after),
    qos: changes(qosOf(before), qosOf(after)),
  };
  // Another placement would discard the data centres, and a class would replace the limits.
  if (change.placement) change.data_centres = after.sites;
  if (change.class) change.qos = qosOf(after);
  return change;
}

/**
 * @param {{ classes: Api.Class[], offersDefault: boolean, isConfined: boolean, value: string,
 *   onValue: (name: string) => void }} props
 */
function ClassChoice({ classes, offersDefault, isConfined, value, onValue }) {
  const group = useId();
  const choices = classes.map((it) => [it.name, it.name, policySummary(it.policy, it.erasure)]);
  if (!isConfined) {
    if (offersDefault) choices.unshift([DEFAULT, DEFAULT, copiesSummary(DEFAULT_POLICY)]);
    choices.push([CUSTOM, CUSTOM, "Choose each setting"]);
  }
  if (classes.length > CLASS_CARDS_MAX) {
    return html`<${SelectField} label="Class of service" options=${choices} value=${value}
      onValue=${onValue} />`;
  }
  return html`<fieldset class="field">
    <legend>Class of service</legend>
    <div class="columns choices">
      ${choices.map(
        ([name, label, summary]) => html`<label key=${name}>
          <input type="radio" name=${group} checked=${name === value}
            onChange=${() => onValue(name)} />
          <strong>${label}</strong> <span class="hint">${summary}</span>
        </label>`,
      )}
    </div>
  </fieldset>`;
}

/**
 * The form for the policy's fields: changing one gives up the class or the data centres.
 * @param {Form<DiskValues>} form
 * @returns {Form<DiskValues>}
 */
function policyForm(form) {
  return {
    ...form,
    bind: (key) => ({
      value: form.values[key],
      onValue: (value) => {
        form.set({ [key]: value });
        if (SET_BY_CLASS.includes(key)) form.set({ className: "" });
        if (key === "placement") form.set({ sites: [] });
      },
    }),
  };
}

/** @param {{ form: Form<DiskValues> }} props */
function Sites({ form: { values, bind } }) {
  /** @type {Api.Node[]} */
  const nodes = useList(may("view") && "/nodes").data?.items ?? [];
  const sites = [...new Set(nodes.map((node) => node.data_centre))];
  const hint =
    values.placement === "rack-aware"
      ? "Choose one, or none to let the cluster choose."
      : "Choose none to allow all.";
  return (
    (sites.length > 1 || values.sites.length > 0) &&
    html`<${Checkboxes} label="Keep copies in" options=${sites} hint=${hint} ...${bind("sites")} />`
  );
}

/** The classes that the user may choose, and those that confine it, the default first. */
function useClasses() {
  const own = session.value.identity?.tenant;
  /** @type {Api.Class[]} */
  const all = useList("/classes").data?.items ?? [];
  /** @type {string[]} */
  const only = useResource(own ? path`/tenants/${own}` : null).data?.classes ?? [];
  return { classes: only.length > 0 ? all.filter(({ name }) => only.includes(name)) : all, only };
}

/**
 * The class of service, and folded away below it the settings that a class stands for.
 * @param {{ form: Form<DiskValues>, disk?: Api.DiskDetails, kind: Api.DiskKind,
 *   isTyped: Record<string, boolean> }} props a class leaves the limits alone that were typed
 */
function StoragePolicy({ form, disk, kind, isTyped }) {
  const { values, set } = form;
  const [wantsCustom, setWantsCustom] = useState(false);
  const { classes, only } = useClasses();
  const choose = (/** @type {string} */ choice) => {
    const chosen = classes.find(({ name }) => name === choice);
    set({ className: chosen?.name ?? "" });
    setWantsCustom(choice === CUSTOM);
    if (choice === CUSTOM) return;
    const { blockSize, deduplication, encryption, iops, bandwidth } = values;
    const wanted = policyValues(chosen);
    set(wanted);
    // No class turns encryption off, or changes what is fixed for an existing disk.
    if (wanted.encryption === "none") set({ encryption });
    if (disk) set({ blockSize, deduplication, encryption });
    if (isTyped.iops || (disk && !chosen)) set({ iops });
    if (isTyped.bandwidth || (disk && !chosen)) set({ bandwidth });
    if (wanted.placement !== values.placement) set({ sites: [] });
  };
  const isConfined = only.length > 0;
  const isDefault = (/** @type {Api.Class} */ { name }) => name === only[0];
  useEffect(() => {
    if (!disk && !values.className && classes.some(isDefault)) choose(only[0]);
  });
  const policy = policyOf(values);
  const scheme = values.erasure === "off" ? null : values.erasure;
  const unnamed = !wantsCustom && isDefaultPolicy(policy, scheme) ? DEFAULT : CUSTOM;
  return html`
    <${ClassChoice} classes=${classes} offersDefault=${!disk?.policy.deduplication}
      isConfined=${isConfined} value=${values.className || unnamed} onValue=${choose} />
    ${
      !isConfined &&
      html`<${Disclosure} title="Storage policy" summary=${policySummary(policy, scheme)}
        open=${wantsCustom}>
        <${PolicyFields} form=${policyForm(form)} fixedBlockSize=${kind !== "block" || !!disk}
          exists=${disk !== undefined} />
        ${values.placement !== "agnostic" && html`<${Sites} form=${form} />`}
      <//>`
    }
  `;
}

/**
 * @param {{ form: Form<DiskValues>, disk?: Api.DiskDetails, kind?: Api.DiskKind, sections?: View,
 *   children?: View }} props `sections` join the folded sections at the end
 */
export function DiskFields({ form, disk, kind = disk?.kind ?? "block", sections, children }) {
  const { values, bind } = form;
  /** @type {Api.Tenant[]} */
  const tenants = useList(may("operate") && "/tenants").data?.items ?? [];
  const [isTyped, setTyped] = useState(/** @type {Record<string, boolean>} */ ({}));
  /** @type {Form<DiskValues>["bind"]} */
  const bindLimit = (key) => ({
    value: values[key],
    onValue: (value) => {
      form.set({ [key]: value });
      setTyped({ ...isTyped, [key]: true });
    },
  });
  return html`
    <div class="columns fields">
      <${TextField} label="Description" maxlength="1024" placeholder="Optional"
        ...${bind("description")} />
      ${
        tenants.length > 0 &&
        html`<${SelectField} label="Tenant" ...${bind("tenant")}
        options=${[["", "None"], ...tenants.map(({ name }) => [name, name])]} />`
      }
    </div>
    ${
      disk?.kind === "bucket" &&
      values.tenant !== (disk.tenant ?? "") &&
      html`<${Checkbox} label="Make it private for its new owner" ...${bind("dropsGrants")}
        hint="Removes what its policy and ACLs grant, and its notification rules." />`
    }
    <div class="stack tight">
      <${StoragePolicy} form=${form} disk=${disk} kind=${kind} isTyped=${isTyped} />
    </div>
    ${children}
    <${Checkbox} label="Protect against deleting${kind === "bucket" ? "" : " and shrinking"}"
      ...${bind("isProtected")} />
    <div class="stack tight">
      <${AccessRules} form=${form} kind=${kind} stored=${disk?.access} />
      <${Disclosure} title="QoS limits" summary=${qosSummary(qosOf(values))}>
        <${QosFields} form=${{ ...form, bind: bindLimit }} />
      <//>
      ${sections}
    </div>
  `;
}
