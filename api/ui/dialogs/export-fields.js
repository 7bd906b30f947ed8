// The fields of a share's exports: one row for each range of clients.

import { SelectField, TextField } from "../components/fields.js";
import { Button } from "../components/layout.js";
import { html } from "../lib/html.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {ReturnType<typeof exportRow>} ExportRow */

const EXPORTS_MAX = 32;
const ANONYMOUS_ID = 65_534;
const ACCESS = Object.entries({ rw: "Read-write", ro: "Read-only" });
const SQUASHES = Object.entries({ root: "Root", all: "All users", none: "Off" });
const PORTS = Object.entries({ secure: "< 1024", insecure: "Any" });
const TLS_MODES = Object.entries({ optional: "Optional", required: "Required", mutual: "Mutual" });
const HINT =
  "Clients are an address, a range, or * for all. The narrowest range applies, and other " +
  "addresses are refused. Squashed users act as the anonymous UID:GID. Only root has source " +
  "ports below 1024; any port is insecure, since each account can then claim to be any user. " +
  "An export that needs TLS is served over NFSv4 only. Mutual TLS needs a host's certificate.";

/** @param {Api.Export} one */
export function exportRow(one) {
  return {
    clients: one.clients,
    access: one.read_only ? "ro" : "rw",
    squash: one.squash ?? "root",
    anonymous: `${one.anonymous_uid ?? ANONYMOUS_ID}:${one.anonymous_gid ?? ANONYMOUS_ID}`,
    // A new row leaves the choice to the cluster.
    ports: one.insecure == null ? "" : one.insecure ? "insecure" : "secure",
    tls: one.tls ?? "optional",
    hosts: one.hosts?.join(", ") ?? "",
  };
}

/**
 * The only hosts whose certificates it admits; none if it does not limit them.
 * @param {ExportRow} row
 */
export function hostsOf({ tls, hosts }) {
  const names = tls === "mutual" ? hosts.split(/[\s,]+/).filter(Boolean) : [];
  return names.join().toLowerCase() === "any" ? [] : names;
}

/**
 * @param {ExportRow} row
 * @returns {Api.Export}
 */
export function exportOf(row) {
  const { clients, access, squash, anonymous, ports, tls } = row;
  const names = hostsOf(row);
  const [uid, gid] = anonymous.split(":").map(Number);
  return {
    clients: clients.trim(),
    read_only: access === "ro",
    squash,
    anonymous_uid: uid,
    anonymous_gid: gid,
    ...(ports !== "" && { insecure: ports === "insecure" }),
    ...(tls !== "optional" && { tls }),
    ...(names.length > 0 && { hosts: names }),
  };
}

/** @param {{ value: ExportRow[], onValue: (rows: ExportRow[]) => void }} props */
export function ExportFields({ value: rows, onValue }) {
  const fields = (/** @type {ExportRow} */ row, /** @type {number} */ at) => {
    const bind = (/** @type {keyof ExportRow} */ key) => ({
      value: row[key],
      onValue: (/** @type {string} */ value) =>
        onValue(rows.map((one) => (one === row ? { ...row, [key]: value } : one))),
    });
    return html`<div class="export" role="group" aria-label="Export ${at + 1}">
      <div class="columns">
        <${TextField} label="Clients" required placeholder="10.0.0.0/24" ...${bind("clients")} />
        <${SelectField} label="Access" options=${ACCESS} ...${bind("access")} />
        <${SelectField} label="Squash" options=${SQUASHES} ...${bind("squash")} />
        <${TextField} label="Anonymous" required pattern="[0-9]{1,10}:[0-9]{1,10}" title="UID:GID"
          ...${bind("anonymous")} />
        <${SelectField} label="TLS" options=${TLS_MODES} ...${bind("tls")} />
        ${
          row.tls === "mutual"
            ? html`<${TextField} label="Hosts" placeholder="Any of the tenant"
                ...${bind("hosts")} />`
            : html`<${SelectField} label="Source ports" ...${bind("ports")}
                options=${row.ports === "" ? [["", "Default"], ...PORTS] : PORTS} />`
        }
      </div>
      <${Button} kind="quiet" icon="trash" label="Remove export ${at + 1}"
        onClick=${() => onValue(rows.filter((one) => one !== row))} />
    </div>`;
  };
  return html`
    ${rows.map(fields)}
    ${rows.length > 0 && html`<p class="hint">${HINT}</p>`}
    <div class="row">
      <${Button} kind="small" icon="plus" disabled=${rows.length >= EXPORTS_MAX}
        onClick=${() => onValue([...rows, exportRow({ clients: "" })])}>Add export<//>
    </div>
  `;
}
