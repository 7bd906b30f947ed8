// The cards of a share: the commands that mount it, and its exports.

import { Copyable } from "../components/copy.js";
import { openDialog } from "../components/dialog.js";
import { Segments, SelectField, useForm } from "../components/fields.js";
import { Button, Card, Facts } from "../components/layout.js";
import { Empty } from "../components/states.js";
import { twoLines } from "../components/table.js";
import { EditAccess } from "../dialogs/disk.js";
import { endpointOf, mountCommands } from "../lib/host-commands.js";
import { html } from "../lib/html.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */

/** @param {{ disk: Api.DiskDetails }} props */
export function Mount({ disk: { urls, share, access, closed } }) {
  const { values, bind } = useForm({ url: "", client: "Linux" });
  if (closed) {
    return html`<${Card} title="Mount">
      <${Empty} icon="lock" title="This share is closed">Add an export for its hosts first.<//>
    <//>`;
  }
  if (share?.restoring || urls.length === 0) {
    const reason = share?.restoring
      ? "It is served once its restore has finished."
      : "Check that a proxy with an NFS listener is up, and may serve the share's tenant.";
    return html`<${Card} title="Mount">
      <${Empty} icon="proxy" tone="warn" title="No proxy serves this share">${reason}<//>
    <//>`;
  }
  const url = urls.includes(values.url) ? values.url : urls[0];
  const commands = new Map(mountCommands(url, access.exports));
  return html`<${Card} title="Mount">
    <${Segments} label="Client" options=${[...commands.keys()].map((name) => [name, name])}
      ...${bind("client")} />
    ${
      urls.length > 1 &&
      html`<${SelectField} label="Proxy" ...${bind("url")} value=${url}
      options=${urls.map((one) => [one, endpointOf(one).portal])}
      hint="Hosts can mount a share through any proxy." />`
    }
    <${Copyable} label="the mount command" text=${commands.get(values.client)} />
    <p class="muted small">
      ${
        values.client === "QEMU"
          ? "QEMU finds the server through a portmapper on port 111."
          : html`Snapshots are in <code>.snapshot</code> at the top of the share.`
      }
    </p>
  <//>`;
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Exports({ disk }) {
  const { exports } = disk.access;
  const edit = html`<${Button} kind="small" icon="edit"
    onClick=${() => openDialog(EditAccess, { disk })}>Edit exports<//>`;
  const row = (/** @type {Api.Export} */ { clients, squash, ...one }) => {
    const mode = one.read_only || disk.read_only ? "Read-only" : "Read-write";
    const hosts = one.hosts?.length ? `, for ${one.hosts.join(", ")}` : "";
    const demands = { optional: "", required: ", over TLS", mutual: `, over mutual TLS${hosts}` };
    const access = mode + demands[one.tls ?? "optional"];
    const anonymous = `${one.anonymous_uid}:${one.anonymous_gid}`;
    const users = {
      none: "Root is not squashed",
      root: `Root acts as ${anonymous}`,
      all: `All users act as ${anonymous}`,
    };
    const ports = one.insecure || one.tls === "mutual" ? "Any source port" : "Ports below 1024";
    const details = `${users[squash ?? "root"]} · ${ports}`;
    return [clients === "*" ? "Any address" : clients, twoLines(access, details)];
  };
  const none = html`<p class="muted">It has none, so no host can mount it.</p>`;
  return html`<${Card} title="Exports" actions=${may("provision") && edit}>
    ${exports.length > 0 ? html`<${Facts} rows=${exports.map(row)} />` : none}
  <//>`;
}
