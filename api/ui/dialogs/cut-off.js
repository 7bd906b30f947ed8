// The question that new access rules ask about the hosts that are connected.
//
// A disk's NBD and NFS clients are known by their addresses, and the others only by their names.
// So a host's protocol is known, but not always whether it meets a rule.

import { closes, hostsIn, needsProof } from "./access-fields.js";
import { listed } from "./questions.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Question } from "../components/dialog.js" */
/** @import { AccessValues } from "./access-fields.js" */
/** @typedef {"iSCSI" | "NVMe/TCP" | "NBD" | "NFS"} Protocol */

/**
 * @param {Api.DiskKind} kind
 * @param {string} host
 * @returns {Protocol}
 */
function protocolOf(kind, host) {
  if (kind === "share") return "NFS";
  if (/^nqn\./i.test(host)) return "NVMe/TCP";
  return /^([\d.]+|[\da-f]*:[\da-f:.]*)$/i.test(host) ? "NBD" : "iSCSI";
}

/**
 * Whether the rules admit no host of this name over its protocol, whatever it proves.
 * @param {AccessValues} rules
 * @param {Protocol} protocol
 * @param {string} host
 */
function refuses(rules, protocol, host) {
  if (protocol === "NFS") return false;
  const names = hostsIn(rules.initiators.toLowerCase());
  const logins = { iSCSI: rules.chap, "NVMe/TCP": rules.nvme, NBD: rules.tls };
  const hasOwn = !["off", "optional"].includes(logins[protocol]);
  if (!hasOwn && needsProof(rules)) return true;
  if (names.length === 0) return false;
  if (protocol === "NBD") return !hasOwn || hostsIn(rules.hosts).length === 0;
  return !names.includes(host.toLowerCase());
}

/**
 * Whether the rules of a disk leave each of its protocols without a host.
 * @param {AccessValues} rules
 */
function refusesAll(rules) {
  const hosts = [...hostsIn(rules.initiators), "iqn.", "nqn.", "::1"];
  return hosts.every((host) => refuses(rules, protocolOf("block", host), host));
}

/**
 * Whether a list that limits hosts is new, or has lost an entry.
 * @param {string} before
 * @param {string} after
 */
function narrows(before, after) {
  const [old, now] = [hostsIn(before), hostsIn(after)];
  return now.length > 0 && (old.length === 0 || old.some((entry) => !now.includes(entry)));
}

/**
 * Whether an export is gone, or demands more of its clients.
 * @param {AccessValues} before
 * @param {AccessValues} after
 */
function narrowsExports(before, after) {
  return before.exports.some((old) => {
    const now = after.exports.find((row) => row.clients.trim() === old.clients);
    if (!now) return true;
    const demandsTls = now.tls !== old.tls && now.tls !== "optional" && old.tls !== "mutual";
    const demandsPort = now.ports !== old.ports && now.ports === "secure";
    const losesWrites = now.access !== old.access && now.access === "ro";
    return demandsTls || demandsPort || losesWrites || narrows(old.hosts, now.hosts);
  });
}

/**
 * Whether the rules demand something new of the hosts of a protocol.
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @param {Protocol} protocol
 */
function demandsMore(before, after, protocol) {
  const hasNewChap = after.secret !== "" || after.user !== before.user;
  const hasNewTls = before.tls !== after.tls || narrows(before.hosts, after.hosts);
  const demands = {
    iSCSI: after.chap !== "off" && hasNewChap,
    "NVMe/TCP": after.nvme !== "off" && after.nvmeSecret !== "",
    NBD: after.tls === "required" && hasNewTls,
    NFS: narrowsExports(before, after),
  };
  return demands[protocol] || narrows(before.ranges, after.ranges);
}

/**
 * @param {Pick<Api.DiskDetails, "kind" | "clients">} disk
 * @param {AccessValues} before
 * @param {AccessValues} after
 * @returns {Question | false}
 */
export function cutOffQuestion({ kind, clients }, before, after) {
  // Closing it has a question of its own.
  if (closes(before, after)) return false;
  if (kind === "block" && refusesAll(after) && !refusesAll(before)) {
    const warning =
      "No host can connect with these rules. Once one protocol has a login, each needs its own, " +
      "and once there are initiators, NBD needs TLS with named hosts.";
    return { warning, label: "Admit no host" };
  }
  /** @type {string[][]} */
  const [ended, atRisk] = [[], []];
  for (const host of new Set(clients?.map(({ name }) => name))) {
    const protocol = protocolOf(kind, host);
    if (refuses(after, protocol, host) && !refuses(before, protocol, host)) {
      ended.push(`${host} (${protocol})`);
    } else if (demandsMore(before, after, protocol)) atRisk.push(`${host} (${protocol})`);
  }
  const warnings = [
    ended.length > 0 && `These rules end the I/O of ${listed(ended)}.`,
    atRisk.length > 0 && `I/O that the new rules do not allow fails for ${listed(atRisk)}.`,
  ];
  const warning = warnings.filter(Boolean).join(" ");
  const label = ended.length > 0 ? "Disconnect these hosts" : "Apply them to the connected hosts";
  return warning !== "" && { warning, label };
}
