// The shell commands that connect a host to a disk or a share (docs/operations/connecting.md,
// nvme.md, files.md and hosts.md).
//
// Invariant: every value from the cluster is quoted for the shell. Secrets are never known here:
// the commands take them from variables.

import { shellQuote as quote } from "./format.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {Record<"scheme" | "portal" | "host" | "port" | "name", string>} Endpoint */

/** Each path costs its node up to five connections, and four outlive the loss of three nodes. */
const NVME_PATHS_MAX = 4;
/** Where the manual puts a host's certificate. */
export const CERTIFICATE_FOLDER = "/etc/pki/hedgerow";

/**
 * @param {string} url `iscsi://HOST:PORT/TARGET/0`, or `SCHEME://HOST:PORT/NAME` for the others
 * @returns {Endpoint}
 */
export function endpointOf(url) {
  const [, scheme = "", portal = "", name = ""] = /^(\w+):\/\/([^/]*)\/([^/]*)/.exec(url) ?? [];
  const [, host = portal, port = ""] = /^\[?(.*?)\]?:(\d+)$/.exec(portal) ?? [];
  return { scheme, portal, host, port, name };
}

/** @param {string} name an allowed initiator */
const isHostNqn = (name) => /^nqn\./i.test(name);

/**
 * The URLs that an allowed initiator can use: iSCSI takes iSCSI names, and NVMe/TCP host NQNs.
 * @param {string[]} urls
 * @param {Api.DiskAccess} access
 */
export function admittedUrls(urls, { initiators }) {
  // The cluster lists NBD beside initiators only if the disk names its hosts.
  const admits = (/** @type {string} */ url) =>
    url.startsWith("nbds:") ||
    initiators.some((name) => isHostNqn(name) === url.startsWith("nvme:"));
  return initiators.length === 0 ? urls : urls.filter(admits);
}

/**
 * @param {Endpoint} endpoint
 * @param {Api.DiskAccess} access
 */
function openIscsi({ portal, name }, { chap_user: user, mutual_chap_user: target }) {
  const node = 'iscsiadm -m node -T "$T" -p "$P"';
  const set = (/** @type {string} */ key, /** @type {string} */ value) =>
    `${node} -o update -n node.session.auth.${key} -v ${value}`;
  return [
    `P=${quote(portal)}`,
    `T=${quote(name)}`,
    'iscsiadm -m discovery -t sendtargets -p "$P"',
    user && [set("authmethod", "CHAP"), set("username", quote(user)), set("password", '"$SECRET"')],
    target && [set("username_in", quote(target)), set("password_in", '"$TARGET_SECRET"')],
    `${node} --login`,
  ];
}

/**
 * @param {string} url
 * @param {Api.DiskAccess} access
 */
function qemu(url, { initiators, chap_user: user, mutual_chap_user: target }) {
  const login = (
    /** @type {string} */ kind,
    /** @type {string} */ name,
    /** @type {string} */ secret,
  ) => `export LIBISCSI_${kind}_USERNAME=${quote(name)} LIBISCSI_${kind}_PASSWORD="$${secret}"`;
  const initiator = initiators.find((name) => !isHostNqn(name));
  // A comma in the value of an option of qemu is written twice.
  const value = (/** @type {string} */ text) => text.replaceAll(",", ",,");
  return [
    user && login("CHAP", user, "SECRET"),
    target && login("CHAP_TARGET", target, "TARGET_SECRET"),
    "qemu-system-x86_64 \\",
    initiator && `  -iscsi ${quote(`initiator-name=${value(initiator)}`)} \\`,
    `  -drive ${quote(`if=virtio,format=raw,cache=none,discard=unmap,file=${value(url)}`)}`,
  ];
}

/**
 * @param {Endpoint} endpoint
 * @returns {[client: string, commands: string][]}
 */
function nbdOverTls({ portal, host, port, name }) {
  const server = `server.type=inet,server.host=${host},server.port=${port}`;
  const source = `driver=nbd,${server},export=${name},tls-creds=tls`;
  const url = `nbds://${portal}/${name}?tls-certificates=${CERTIFICATE_FOLDER}`;
  return [
    ["Linux", `nbdinfo ${quote(url)}`],
    [
      "QEMU",
      [
        "qemu-system-x86_64",
        `-object tls-creds-x509,id=tls,endpoint=client,dir=${CERTIFICATE_FOLDER}`,
        `-drive ${quote(`if=virtio,cache=none,discard=unmap,${source}`)}`,
      ].join(" \\\n  "),
    ],
  ];
}

/**
 * The commands for each client that can use `url`, by the client's name.
 * @param {string} url
 * @param {Api.DiskAccess} access
 * @returns {[client: string, commands: string][]}
 */
export function hostCommands(url, access) {
  const endpoint = endpointOf(url);
  const { scheme, host, port, name } = endpoint;
  if (scheme === "nbds") return nbdOverTls(endpoint);
  const script = (/** @type {unknown[]} */ lines) => lines.flat().filter(Boolean).join("\n");
  const nbd = ["modprobe nbd", `nbd-client ${quote(host)} ${port} /dev/nbd0 -name ${quote(name)}`];
  return [
    scheme === "nbd" ? ["Linux", script(nbd)] : ["Linux", script(openIscsi(endpoint, access))],
    ["QEMU", script(qemu(url, access))],
  ];
}

/**
 * The NVMe/TCP URLs to connect to, in their order. Of too many it keeps those with the lowest
 * FNV-1a hashes, as `disk show` does: a disk's hosts then agree, and disks spread over the nodes.
 * @param {string[]} urls
 */
function nvmePaths(urls) {
  const hash = (/** @type {string} */ url) =>
    new TextEncoder()
      .encode(url)
      .reduce((sum, byte) => Math.imul(sum ^ byte, 0x01000193) >>> 0, 0x811c9dc5);
  const lowest = [...urls].sort((a, b) => hash(a) - hash(b)).slice(0, NVME_PATHS_MAX);
  return urls.filter((url) => lowest.includes(url));
}

/**
 * The commands that connect Linux to a disk at its NVMe/TCP portals. nvme-cli has no option for
 * `fast_io_fail_tmo` before 2.9, so they set that time-out through sysfs.
 * @param {string[]} urls at least one
 * @param {Api.DiskAccess} [access]
 */
export function nvmeCommands(urls, access) {
  // Debian's nvme-cli resolves no names.
  const address = (/** @type {string} */ host) =>
    /^[\d.]+$|:/.test(host) ? quote(host) : `$(getent ahosts ${quote(host)} | sed 's/ .*//;q')`;
  const connect = (/** @type {Endpoint} */ { host, port }) =>
    `nvme connect --transport=tcp --traddr=${address(host)} --trsvcid=${port} --nqn="$N"` +
    " --reconnect-delay=1 --keep-alive-tmo=3 --ctrl-loss-tmo=-1" +
    (access?.has_nvme_secret ? ' --dhchap-secret="$SECRET"' : "") +
    (access?.has_nvme_controller_secret ? ' --dhchap-ctrl-secret="$CONTROLLER_SECRET"' : "");
  return [
    `N=${quote(endpointOf(urls[0]).name)}`,
    "modprobe nvme-tcp",
    ...nvmePaths(urls).map(endpointOf).map(connect),
    'for f in $(grep -lxF "$N" /sys/class/nvme/*/subsysnqn); do',
    '  echo 600 > "${f%/*}/fast_io_fail_tmo"',
    "done",
  ].join("\n");
}

/**
 * The commands for each client that can use the share at `url`, by the client's name.
 * @param {string} url
 * @param {Api.Export[]} [exports]
 * @returns {[client: string, commands: string][]}
 */
export function mountCommands(url, exports = []) {
  const { portal, port, name } = endpointOf(url);
  // An IPv6 address keeps its brackets.
  const host = portal.slice(0, portal.lastIndexOf(":"));
  const [source, target] = [quote(`${host}:/${name}`), quote(`/mnt/${name}`)];
  const mount = (/** @type {string} */ options) =>
    `mkdir -p ${target}\nmount -t nfs ${options && `-o ${options} `}${source} ${target}`;
  const ports = `port=${port},mountport=${port}`;
  const modes = exports.map(({ tls }) => tls ?? "optional");
  // The strongest demand passes every export.
  const security = modes.includes("mutual") ? "mtls" : modes.includes("required") && "tls";
  const options = [security && `xprtsec=${security}`, port !== "2049" && `port=${port}`];
  /** @type {[string, string]} */
  const linux = ["Linux", mount(options.filter(Boolean).join())];
  if (security && !modes.includes("optional")) return [linux];
  return [
    linux,
    ["Linux, NFSv3", mount(port === "2049" ? "vers=3" : `vers=3,tcp,nolock,${ports}`)],
    ["QEMU", `qemu-img create -f qcow2 ${quote(`nfs://${host}/${name}/vm.qcow2`)} 20G`],
  ];
}
