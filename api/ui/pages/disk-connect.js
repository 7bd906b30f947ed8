// The card with a disk's URLs and the commands that connect a host to it.

import { Copyable } from "../components/copy.js";
import { Segments, SelectField, useForm } from "../components/fields.js";
import { Card } from "../components/layout.js";
import { Empty } from "../components/states.js";
import { path } from "../lib/api.js";
import {
  CERTIFICATE_FOLDER,
  admittedUrls,
  endpointOf,
  hostCommands,
  nvmeCommands,
} from "../lib/host-commands.js";
import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Resource } from "../lib/resource.js" */

const PROTOCOLS = [
  ["iscsi", "iSCSI"],
  ["nvme", "NVMe/TCP"],
  ["nbd", "NBD"],
  ["nbds", "NBD over TLS"],
];

/**
 * The URL at the node that a clustered disk's other hosts use, or else the first.
 * @param {string[]} urls
 * @param {Api.DiskPaths | undefined} paths
 */
function preferredUrl(urls, paths) {
  const used = paths?.paths.find(({ attached, optimized }) => attached && optimized);
  const { portal, host } = endpointOf(`iscsi://${used?.address}/`);
  const atPortal = urls.find((url) => endpointOf(url).portal === portal);
  return atPortal ?? urls.find((url) => endpointOf(url).host === host) ?? urls[0];
}

/** @param {{ disk: Api.DiskDetails }} props */
export function Connect({ disk: { name, policy, urls, access, closed, mirror } }) {
  /** @type {Resource<Api.DiskPaths>} */
  const paths = useResource(policy.clustered ? path`/disks/${name}/paths` : null);
  const { values, bind } = useForm({ scheme: "iscsi", url: "", client: "Linux" });
  const urlsOf = (/** @type {string} */ scheme) =>
    admittedUrls(urls, access).filter((url) => url.startsWith(`${scheme}:`));
  const protocols = PROTOCOLS.filter(([scheme]) => urlsOf(scheme).length > 0);
  if (closed) {
    return html`<${Card} title="Connect a host">
      <${Empty} icon="lock" title="This disk is closed">Admit its hosts first.<//>
    <//>`;
  }
  if (mirror?.standby) {
    return html`<${Card} title="Connect a host">
      <${Empty} icon="lock" title="This disk is a standby copy">
        Hosts can use it after a failover.
      <//>
    <//>`;
  }
  if (protocols.length === 0) {
    return html`<${Card} title="Connect a host">
      <${Empty} icon="proxy" tone="warn" title="No proxy exports this disk">
        Check that its access rules admit a host, and that a proxy is up that serves that host's
        protocol and the disk's tenant.
      <//>
    <//>`;
  }
  const [scheme] = protocols.find(([id]) => id === values.scheme) ?? protocols[0];
  const choices = urlsOf(scheme);
  const protocol = html`<${Segments} label="Protocol" options=${protocols} ...${bind("scheme")}
    value=${scheme} />`;
  if (scheme === "nvme") {
    const secrets = access.has_nvme_controller_secret ? "SECRET and CONTROLLER_SECRET" : "SECRET";
    return html`<${Card} title="Connect a host">
      ${protocol}
      <${Copyable} label="the commands" text=${nvmeCommands(choices, access)} />
      <p class="muted small">
        Run them as root on Linux, with nvme-cli. The kernel joins the paths into one device.
        ${access.initiators.length > 0 && " The host's NQN must be among the allowed initiators."}
        ${access.has_nvme_secret && ` Set ${secrets} in the shell first.`}
      </p>
    <//>`;
  }
  const url = choices.includes(values.url) ? values.url : preferredUrl(choices, paths.data);
  const commands = new Map(hostCommands(url, access));
  const secrets = access.mutual_chap_user ? "SECRET and TARGET_SECRET" : "SECRET";
  const step =
    scheme === "nbds"
      ? `Put the host's certificate in ${CERTIFICATE_FOLDER} first.`
      : access.chap_user && `Set ${secrets} in the shell first.`;
  return html`<${Card} title="Connect a host">
    <div class="columns stats">
      ${protocol}
      <${Segments} label="Client" options=${[...commands.keys()].map((one) => [one, one])}
        ...${bind("client")} />
    </div>
    ${
      choices.length > 1 &&
      html`<${SelectField} label="Proxy" ...${bind("url")} value=${url}
      options=${choices.map((one) => [one, endpointOf(one).portal])}
      hint="Connect all hosts of a disk to the same proxy." />`
    }
    <${Copyable} label="the URL" text=${url} />
    <${Copyable} label="the commands" text=${commands.get(values.client)} />
    ${step && html`<p class="muted small">${step}</p>`}
  <//>`;
}
