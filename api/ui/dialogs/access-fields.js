// The fields of a disk's access rules: LUN masking and CHAP, or a share's exports.

import { Disclosure, Segments, TextField } from "../components/fields.js";
import { changes } from "../lib/changes.js";
import { plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { ExportFields, exportOf, exportRow, exportsSummary } from "./export-fields.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @typedef {ReturnType<typeof accessValues>} AccessValues */

const MODES = { off: "Off", "one-way": "One-way", mutual: "Mutual" };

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
  };
}

/** @param {string} text */
function listOf(text) {
  return text.split(/[\s,]+/).filter(Boolean);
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
 * A login whose user is unchanged and whose secret is left empty is kept.
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Api.DiskAccessChange}
 */
export function accessChange(before, after) {
  return changes(rulesOf(before), rulesOf(after));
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
function accessSummary({ initiators, ranges, chap }) {
  const [names, addresses] = [listOf(initiators).length, listOf(ranges).length];
  const rules = [
    names > 0 && plural(names, "initiator"),
    addresses > 0 && plural(addresses, "IP range"),
    chap !== "off" && `${chap} CHAP`,
  ];
  return rules.filter(Boolean).join(" · ") || "Any host";
}

/** @param {{ form: Form<AccessValues>, stored?: Api.DiskAccess }} props */
function AccessFields({ form: { values, bind }, stored }) {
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
      hint="CHAP leaves only iSCSI. A list of initiators rules out NBD." />
    ${values.chap !== "off" && login("Initiator", "user", "secret", stored?.chap_user)}
    ${
      values.chap === "mutual" &&
      login("Target", "targetUser", "targetSecret", stored?.mutual_chap_user)
    }
  `;
}

/** @param {AccessValues} values */
function shareAccessSummary({ exports, ranges }) {
  const addresses = listOf(ranges).length;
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
