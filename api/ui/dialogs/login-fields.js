// The fields of a disk's logins for NVMe/TCP and NBD.

import { Segments, TextField } from "../components/fields.js";
import { html } from "../lib/html.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */
/** @typedef {ReturnType<typeof loginValues>} LoginValues */

const NVME_MODES = Object.entries({ off: "Off", "one-way": "One-way", mutual: "Mutual" });
const NBD_MODES = Object.entries({ optional: "Optional", required: "Required" });

/** @param {Api.DiskAccess} [access] */
export function loginValues(access) {
  const oneWay = access?.has_nvme_secret ? "one-way" : "off";
  return {
    nvme: access?.has_nvme_controller_secret ? "mutual" : oneWay,
    nvmeSecret: "",
    controllerSecret: "",
    tls: access?.require_tls ? "required" : "optional",
    hosts: access?.hosts.join("\n") ?? "",
  };
}

/** @param {LoginValues} values */
export function hasLogin({ nvme, tls }) {
  return nvme !== "off" || tls === "required";
}

/** @param {LoginValues} values */
export function loginSummary({ nvme, tls }) {
  return [nvme !== "off" && `${nvme} NVMe secret`, tls === "required" && "NBD over TLS"];
}

/**
 * A secret that is left empty is kept.
 * @param {LoginValues} before
 * @param {LoginValues} after
 * @returns {Api.DiskAccessChange}
 */
export function loginChange(before, after) {
  /** @type {Api.DiskAccessChange} */
  const change = {};
  if (after.nvme === "off") {
    if (before.nvme !== "off") change.nvme_secret = null;
  } else if (after.nvmeSecret) change.nvme_secret = after.nvmeSecret.trim();
  if (after.nvme !== "mutual") {
    if (before.nvme === "mutual") change.nvme_controller_secret = null;
  } else if (after.controllerSecret) change.nvme_controller_secret = after.controllerSecret.trim();
  if (after.tls !== before.tls) change.require_tls = after.tls === "required";
  if (after.tls === "required" && after.hosts !== before.hosts) {
    const names = after.hosts.split(/[\s,]+/).filter(Boolean);
    change.hosts = names.length > 0 ? names : ["any"];
  }
  return change;
}

/** @param {{ form: Form<LoginValues>, stored?: Api.DiskAccess }} props */
export function LoginFields({ form: { values, bind }, stored }) {
  /**
   * @param {string} label
   * @param {"nvmeSecret" | "controllerSecret"} key
   * @param {boolean} [isStored]
   */
  const secret = (label, key, isStored) => html`<${TextField} label=${label} type="password"
    autocomplete="new-password" maxlength="255" required=${!isStored} ...${bind(key)}
    placeholder=${isStored ? "Unchanged" : "DHHC-1:…"} />`;
  return html`
    <${Segments} label="NVMe authentication" options=${NVME_MODES} ...${bind("nvme")}
      hint="DH-HMAC-CHAP. Make each secret with nvme gen-dhchap-key." />
    ${
      values.nvme !== "off" &&
      html`<div class="columns fields">
        ${secret("Host secret", "nvmeSecret", stored?.has_nvme_secret)}
        ${
          values.nvme === "mutual" &&
          secret("Controller secret", "controllerSecret", stored?.has_nvme_controller_secret)
        }
      </div>`
    }
    <${Segments} label="TLS for NBD" options=${NBD_MODES} ...${bind("tls")}
      hint="Required means a certificate too. Initiators rule out NBD, unless you name hosts." />
    ${
      values.tls === "required" &&
      html`<${TextField} label="Allowed hosts" rows="2" placeholder="vm-host-1" ...${bind("hosts")}
        hint="The names in their certificates, one a line; empty for any of the disk's tenant." />`
    }
  `;
}
