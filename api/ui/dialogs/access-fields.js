// The fields of a disk's access rules: LUN masking and logins, or a share's exports.

import { Disclosure, Segments, TextField } from "../components/fields.js";
import { changes } from "../lib/changes.js";
import { plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { ExportFields, exportOf, exportRow, exportsSummary } from "./export-fields.js";
import { LoginFields, hasLogin, loginChange, loginSummary, loginValues } from "./login-fields.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @import { Question } from "../components/dialog.js" */
/** @typedef {ReturnType<typeof accessValues>} AccessValues */

const MODES = { off: "Off", "one-way": "One-way", mutual: "Mutual" };
/** What a share without exports allows, as an export. */
const EXPORT_TO_ALL = exportOf(exportRow({ clients: "*", squash: "none" }));

/** @param {Api.DiskAccess} [access] */
export function accessValues(access) {
  return {
    initiators: access?.initiators.join("\n") ?? "",
    ranges: access?.ip_ranges.join("\n") ?? "",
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
function hostsIn(text) {
  return saysAny(text) ? [] : listOf(text);
}

/** @param {AccessValues} values */
function hasRule(values) {
  const { initiators, ranges, chap, exports } = values;
  const entries = hostsIn(initiators).length + hostsIn(ranges).length + exports.length;
  return entries > 0 || chap !== "off" || hasLogin(values);
}

/** @param {AccessValues} values */
function admitsAll(values) {
  const { initiators, ranges, chap, exports } = values;
  const coversAll = (/** @type {string[]} */ list) =>
    list.length === 0 || list.some((range) => /^(\*|any)$|\/0$/i.test(range.trim()));
  const unproven = exports.map(({ clients, tls }) => (tls === "mutual" ? "" : clients));
  const lists = [hostsIn(ranges), unproven];
  const needsProof = chap !== "off" || hasLogin(values);
  return hostsIn(initiators).length === 0 && !needsProof && lists.every(coversAll);
}

/**
 * The question to ask before a change opens a restricted or closed disk to every host.
 * @param {Pick<Api.DiskDetails, "kind" | "closed">} disk
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Question | false}
 */
export function openingQuestion({ kind, closed }, before, after) {
  const staysClosed = !hasRule(after) && ![after.initiators, after.ranges].some(saysAny);
  const wasRestricted = closed ? !staysClosed : !admitsAll(before);
  const losesRules = hasRule(before) && !hasRule(after);
  if (!losesRules && !(wasRestricted && admitsAll(after))) return false;
  const noun = kind === "share" ? "share" : "disk";
  const asRoot = kind === "share" && after.exports.length === 0 ? ", also as root" : "";
  const use = after.exports.length > 0 ? `use the ${noun}` : `read and overwrite the ${noun}`;
  return {
    warning: `With these rules, every host that reaches the cluster can ${use}${asRoot}.`,
    label: "Open it to every host",
  };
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
 * A login whose user is unchanged and whose secret is left empty is kept. Removing the last rule
 * opens the disk explicitly, so a form must ask the `openingQuestion` first.
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Api.DiskAccessChange}
 */
export function accessChange(before, after) {
  const change = { ...changes(rulesOf(before), rulesOf(after)), ...loginChange(before, after) };
  if (!hasRule(before) || hasRule(after)) return change;
  return {
    ...change,
    ip_ranges: ["any"],
    ...(change.initiators && { initiators: ["any"] }),
    ...(change.exports && { exports: [EXPORT_TO_ALL] }),
  };
}

/**
 * The rules that a disk of this kind has, folded away. A bucket has none.
 * @param {{ form: Form<AccessValues>, kind: Api.DiskKind, stored?: Api.DiskAccess }} props
 */
export function AccessRules({ form, kind, stored }) {
  if (kind === "bucket") return null;
  const [title, summary, Fields] =
    kind === "share"
      ? ["Exports", shareAccessSummary(form.values), ShareAccessFields]
      : ["Access", accessSummary(form.values), AccessFields];
  return html`<${Disclosure} title=${title} summary=${summary}>
    <${Fields} form=${form} stored=${stored} />
  <//>`;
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
  return rules.filter(Boolean).join(" · ") || "Any host";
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
        hint="IQNs and NVMe host NQNs, one a line; empty for any." ...${bind("initiators")} />
      <${TextField} label="Allowed IP ranges" rows="2" placeholder="10.0.0.0/24"
        hint="One a line; empty for any. Only the word any opens a closed disk to all."
        ...${bind("ranges")} />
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
  if (addresses === 0) return exportsSummary(exports);
  return `${plural(exports.length, "export")} · ${plural(addresses, "IP range")}`;
}

/**
 * Exports make a share's IP ranges needless, so these are shown only if it has some.
 * @param {{ form: Form<AccessValues>, stored?: Api.DiskAccess }} props
 */
function ShareAccessFields({ form: { bind }, stored }) {
  return html`
    <${ExportFields} ...${bind("exports")} />
    ${
      !!stored?.ip_ranges.length &&
      html`<${TextField} label="Allowed IP ranges" rows="2" ...${bind("ranges")}
        hint="A client must also be in one of these. One a line; empty for any." />`
    }
  `;
}
