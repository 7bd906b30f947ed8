// The fields of a disk's access rules: LUN masking and logins, or a share's exports.

import { Disclosure, Segments, TextField } from "../components/fields.js";
import { changes } from "../lib/changes.js";
import { plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { ExportFields, exportOf, exportRow, hostsOf } from "./export-fields.js";
import { LoginFields, hasLogin, loginChange, loginSummary, loginValues } from "./login-fields.js";
import { together } from "./questions.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @import { Question } from "../components/dialog.js" */
/** @import { ExportRow } from "./export-fields.js" */
/** @typedef {ReturnType<typeof accessValues>} AccessValues */
/** @typedef {AccessValues & { tenant: string, dropsGrants: boolean }} OwnerValues */
/**
 * @typedef {object} RuleProps
 * @property {Form<AccessValues>} form
 * @property {Api.DiskKind} kind
 * @property {Api.DiskAccess} [stored]
 * @property {string} [hint] what a form without rules leads to, if not to a closed disk
 */

const MODES = { off: "Off", "one-way": "One-way", mutual: "Mutual" };
const NO_RULE = "No host is named";
const KEEP_HINT = "To keep the former tenant's hosts out, change the rules.";

/** @param {Api.DiskAccess} [access] */
export function accessValues(access) {
  const ranges = access?.ip_ranges.join("\n") ?? "";
  return {
    initiators: access?.initiators.join("\n") ?? "",
    // A share's exports say who may use it, so it needs no `any` to be open.
    ranges: access?.exports.length && saysAny(ranges) ? "" : ranges,
    chap: access?.mutual_chap_user ? "mutual" : access?.chap_user ? "one-way" : "off",
    user: access?.chap_user ?? "",
    secret: "",
    targetUser: access?.mutual_chap_user ?? "",
    targetSecret: "",
    exports: access?.exports.map(exportRow) ?? [],
    ...loginValues(access),
  };
}

/** @param {string} text */
function listOf(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** @param {string} text */
function saysAny(text) {
  return listOf(text).join().toLowerCase() === "any";
}

/** @param {string} text a list of initiators or of IP ranges */
export function hostsIn(text) {
  return saysAny(text) ? [] : listOf(text);
}

/** @param {AccessValues} values */
function hasRule(values) {
  const { initiators, ranges, chap, exports } = values;
  const entries = hostsIn(initiators).length + hostsIn(ranges).length + exports.length;
  return entries > 0 || chap !== "off" || hasLogin(values);
}

/**
 * Whether they admit some host. A disk with other values is closed.
 * @param {AccessValues} values
 */
function admitsSome(values) {
  return hasRule(values) || saysAny(values.initiators) || saysAny(values.ranges);
}

/**
 * Whether they close a disk that had the rules `before`. A share's ranges admit nobody alone.
 * @param {AccessValues} before
 * @param {AccessValues} after
 */
export function closes(before, after) {
  if (before.exports.length > 0) return after.exports.length === 0;
  return admitsSome(before) && !admitsSome(after);
}

/** @param {string} range */
function isEverybody(range) {
  return /^(\*|any)$|\/0$/i.test(range.trim());
}

/** @param {AccessValues} values */
export function needsProof(values) {
  return values.chap !== "off" || hasLogin(values);
}

/** @param {AccessValues} values */
function admitsAll(values) {
  if (!admitsSome(values)) return false;
  const { initiators, ranges, exports } = values;
  const coversAll = (/** @type {string[]} */ list) => list.length === 0 || list.some(isEverybody);
  const unproven = exports.map(({ clients, tls }) => (tls === "mutual" ? "" : clients));
  const lists = [hostsIn(ranges), unproven];
  return hostsIn(initiators).length === 0 && !needsProof(values) && lists.every(coversAll);
}

/**
 * What the lists that limited the hosts `before` no longer limit, in words.
 * @param {AccessValues} before
 * @param {AccessValues} after
 */
function liftedLimits(before, after) {
  const isLifted = (/** @type {"initiators" | "ranges" | "hosts"} */ key) =>
    hostsIn(before[key]).length > 0 && hostsIn(after[key]).length === 0;
  const formerOf = (/** @type {ExportRow} */ row) =>
    before.exports.find((old) => old.clients === row.clients.trim()) ?? row;
  const losesHosts = (/** @type {ExportRow} */ row) =>
    (hostsOf(row).length === 0 && hostsOf(formerOf(row)).length > 0) ||
    (row.tls !== "mutual" && formerOf(row).tls === "mutual");
  const losesTls = (/** @type {ExportRow} */ row) =>
    row.tls === "optional" && formerOf(row).tls !== "optional";
  return [
    isLifted("initiators") && "any initiator name",
    isLifted("ranges") && "any address",
    ((after.tls === "required" && isLifted("hosts")) || after.exports.some(losesHosts)) &&
      "hosts of any name",
    needsProof(before) && !needsProof(after) && "hosts without a login",
    after.exports.some(losesTls) && "hosts without TLS",
  ].filter(Boolean);
}

/**
 * The question to ask before an export to every address gives its clients more rights.
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Question | false}
 */
function rightsQuestion(before, after) {
  const gains = (/** @type {(row: ExportRow) => boolean} */ hasRight) => {
    const grants = (/** @type {ExportRow} */ row) => isEverybody(row.clients) && hasRight(row);
    return !before.exports.some(grants) && after.exports.some(grants);
  };
  const rights = [
    gains(({ access }) => access === "rw") && "change and delete files",
    gains(({ squash }) => squash === "none") && "act as root",
  ];
  const gained = rights.filter(Boolean).join(", and ");
  const warning = `Every host that the export to all addresses admits can then ${gained}.`;
  return gained !== "" && { warning, label: "Give every host these rights" };
}

/**
 * The question to ask before a change closes a disk, opens it to every host, or widens a rule.
 * @param {Api.DiskKind} kind
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Question | false}
 */
export function accessQuestion(kind, before, after) {
  const noun = kind === "share" ? "share" : "disk";
  if (closes(before, after)) {
    const warning = `No host can use the ${noun} then, not even one that is connected now.`;
    return { warning, label: "Close it to every host" };
  }
  if (!admitsAll(before) && admitsAll(after)) {
    const use = kind === "share" ? "use the share" : "read and overwrite the disk";
    const warning = `With these rules, every host that reaches the cluster can ${use}.`;
    return { warning, label: "Open it to every host" };
  }
  const lifted = liftedLimits(before, after).join(" and ");
  const warning = `The ${noun} then admits ${lifted}, as far as its other rules allow.`;
  const question = lifted !== "" && { warning, label: "Admit more hosts" };
  return together(question, rightsQuestion(before, after));
}

/**
 * What a request that gives a disk another tenant says about its present rules or grants. A form
 * shows all rules, so those that it still has are kept.
 * @param {Api.DiskKind} kind
 * @param {OwnerValues} before
 * @param {OwnerValues} after
 * @returns {{ keep_access?: true, drop_access?: true }}
 */
export function handover(kind, before, after) {
  if (before.tenant === after.tenant) return {};
  if (kind === "bucket" ? after.dropsGrants : closes(before, after)) return { drop_access: true };
  return kind === "bucket" || admitsSome(before) ? { keep_access: true } : {};
}

/**
 * As `accessQuestion`, for a form that can also change the tenant.
 * @param {Api.DiskKind} kind
 * @param {OwnerValues} before
 * @param {OwnerValues} after
 * @returns {Question | false}
 */
export function ownerQuestion(kind, before, after) {
  const question = accessQuestion(kind, before, after);
  if (!handover(kind, before, after).keep_access) return question;
  const owner = after.tenant ? `belongs to ${after.tenant}` : "has no tenant";
  const kept =
    kind === "bucket"
      ? `Whoever its policy and ACLs admit keeps access when it ${owner}.`
      : `The hosts that its access rules admit can use it when it ${owner}. ${KEEP_HINT}`;
  if (!question) return { warning: kept, label: "Keep this access" };
  return { warning: `${question.warning} ${kept}`, label: question.label };
}

/** @param {AccessValues} values */
function rulesOf({ initiators, ranges, chap, user, secret, targetUser, targetSecret, exports }) {
  return {
    initiators: listOf(initiators),
    ip_ranges: listOf(ranges),
    chap: chap === "off" ? null : { user, secret },
    mutual_chap: chap === "mutual" ? { user: targetUser, secret: targetSecret } : null,
    exports: exports.map(exportOf),
  };
}

/**
 * A login whose user is unchanged and whose secret is left empty is kept. An empty list is sent
 * only to close the disk. Beside other rules it becomes `any`, so ask the `accessQuestion` first.
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Api.DiskAccessChange}
 */
export function accessChange(before, after) {
  const change = { ...changes(rulesOf(before), rulesOf(after)), ...loginChange(before, after) };
  if (closes(before, after)) return before.exports.length > 0 ? { exports: [] } : change;
  if (change.initiators?.length === 0) change.initiators = ["any"];
  if (change.ip_ranges?.length === 0) change.ip_ranges = ["any"];
  return change;
}

/**
 * The rules that a disk of this kind has, folded away. A bucket has none.
 * @param {RuleProps & { none?: string }} props `none` is the summary of a form without rules
 */
export function AccessRules({ none = NO_RULE, ...props }) {
  if (props.kind === "bucket") return null;
  const [title, summaryOf] =
    props.kind === "share" ? ["Exports", shareAccessSummary] : ["Access", accessSummary];
  return html`<${Disclosure} title=${title} summary=${summaryOf(props.form.values) || none}>
    <${RuleFields} ...${props} />
  <//>`;
}

/** @param {RuleProps} props */
export function RuleFields({ form, kind, stored, hint }) {
  const [rule, Fields] =
    kind === "share" ? ["an export", ShareAccessFields] : ["a rule", AccessFields];
  const unless = stored ? "" : ", unless the cluster's settings open new disks";
  const effect = hint ?? `Without ${rule}, no host can use it${unless}.`;
  return html`
    <p class="hint">${effect}</p>
    <${Fields} form=${form} stored=${stored} />
  `;
}

/** @param {AccessValues} values */
function accessSummary(values) {
  const { initiators, ranges, chap } = values;
  const [names, addresses] = [hostsIn(initiators).length, hostsIn(ranges).length];
  const rules = [
    names > 0 && plural(names, "initiator"),
    addresses > 0 && plural(addresses, "IP range"),
    chap !== "off" && `${chap} CHAP`,
    ...loginSummary(values),
  ];
  return rules.filter(Boolean).join(" · ") || (admitsSome(values) ? "Every host" : "");
}

/** @param {{ form: Form<AccessValues>, stored?: Api.DiskAccess }} props */
function AccessFields({ form, stored }) {
  const { values, bind } = form;
  /**
   * @param {string} side
   * @param {"user" | "targetUser"} user
   * @param {"secret" | "targetSecret"} secret
   * @param {string | null} [storedUser]
   */
  const login = (side, user, secret, storedUser) => html`<div class="columns fields">
    <${TextField} label="${side} user" required maxlength="223" ...${bind(user)} />
    <${TextField} label="${side} secret" type="password" autocomplete="new-password" minlength="12"
      maxlength="255" required=${storedUser !== values[user]} ...${bind(secret)}
      placeholder=${storedUser === values[user] ? "Unchanged" : "12 characters or more"} />
  </div>`;
  return html`
    <div class="columns fields">
      <${TextField} label="Allowed initiators" rows="2" placeholder="iqn.2026-01.org.example:vm1"
        hint="IQNs and NVMe host NQNs, one a line." ...${bind("initiators")} />
      <${TextField} label="Allowed IP ranges" rows="2" placeholder="10.0.0.0/24"
        hint="One a line, or the word any for all addresses." ...${bind("ranges")} />
    </div>
    <${Segments} label="CHAP" options=${Object.entries(MODES)} ...${bind("chap")}
      hint="For iSCSI. Once one protocol has a login, those without one are off." />
    ${values.chap !== "off" && login("Initiator", "user", "secret", stored?.chap_user)}
    ${
      values.chap === "mutual" &&
      login("Target", "targetUser", "targetSecret", stored?.mutual_chap_user)
    }
    <${LoginFields} form=${form} stored=${stored} />
  `;
}

/** @param {AccessValues} values */
function shareAccessSummary({ exports, ranges }) {
  const addresses = hostsIn(ranges).length;
  if (addresses === 0) return exports.length > 0 ? plural(exports.length, "export") : "";
  return `${plural(exports.length, "export")} · ${plural(addresses, "IP range")}`;
}

/**
 * Exports make a share's IP ranges needless, so these are shown only if it has both.
 * @param {{ form: Form<AccessValues>, stored?: Api.DiskAccess }} props
 */
function ShareAccessFields({ form: { bind, values }, stored }) {
  return html`
    <${ExportFields} ...${bind("exports")} />
    ${
      accessValues(stored).ranges !== "" &&
      values.exports.length > 0 &&
      html`<${TextField} label="Allowed IP ranges" rows="2" ...${bind("ranges")}
        hint="A client must also be in one of these. One a line." />`
    }
  `;
}
