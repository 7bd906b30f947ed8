// The dialog that adds a backup target.

import { FormDialog } from "../components/dialog.js";
import { Disclosure, NameField, Segments, TextField, useForm } from "../components/fields.js";
import { send } from "../lib/api.js";
import { html } from "../lib/html.js";
import { link, navigate } from "../lib/router.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Form } from "../components/fields.js" */

const KINDS = [
  ["directory", "Directory"],
  ["s3", "S3"],
];
const BLANK = {
  name: "",
  kind: "directory",
  directory: "",
  bucket: "",
  endpoint: "",
  region: "",
  keyId: "",
  secret: "",
  sessionToken: "",
  authorities: "",
};

/**
 * @param {typeof BLANK} values
 * @returns {Api.NewBackupTarget}
 */
function targetOf({ name, kind, directory, bucket, ...values }) {
  if (kind === "directory") return { name, url: directory };
  const s3 = {
    endpoint: values.endpoint.trim() || null,
    region: values.region.trim() || null,
    access_key_id: values.keyId.trim(),
    secret_access_key: values.secret,
    session_token: values.sessionToken || null,
    ca_pem: values.authorities || null,
  };
  return { name, url: bucket, s3 };
}

/** @param {Form<typeof BLANK>} form */
function s3Fields({ bind }) {
  return html`
    <${TextField} label="Bucket and prefix" required pattern="s3://.+" title="s3://BUCKET/PREFIX"
      placeholder="s3://backups/site-a" hint="The bucket must exist." ...${bind("bucket")} />
    <div class="columns fields">
      <${TextField} label="Endpoint" type="url" placeholder="https://s3.example.org"
        hint="Empty for AWS." ...${bind("endpoint")} />
      <${TextField} label="Region" placeholder="us-east-1" ...${bind("region")} />
      <${TextField} label="Access key ID" required ...${bind("keyId")} />
      <${TextField} label="Secret access key" required type="password" autocomplete="new-password"
        hint="The cluster stores it unencrypted." ...${bind("secret")} />
    </div>
    <${Disclosure} title="More" summary="Session token, certificate authorities">
      <${TextField} label="Session token" type="password" autocomplete="new-password"
        placeholder="Only for temporary keys" ...${bind("sessionToken")} />
      <${TextField} label="Certificate authorities" rows="3" ...${bind("authorities")}
        hint="In PEM form; empty for those of the nodes' system." />
    <//>
  `;
}

export function AddTarget() {
  const form = useForm(BLANK);
  const { values, bind } = form;
  const add = async () => {
    await send("POST", "/backup-targets", targetOf(values));
    // Its page lists its backups, which tests it.
    navigate(link("backups", values.name));
    return `Added ${values.name}.`;
  };
  return html`<${FormDialog} title="Add a backup target" action="Add target" wide onSubmit=${add}
    note="Backups are compressed, but not encrypted.">
    <div class="columns fields">
      <${NameField} maxlength="63" ...${bind("name")} />
      <${Segments} label="Kind" options=${KINDS} ...${bind("kind")} />
    </div>
    ${
      values.kind === "s3"
        ? s3Fields(form)
        : html`<${TextField} label="Path" required pattern="/.*" title="An absolute path"
            placeholder="/mnt/backups" ...${bind("directory")}
            hint="The same directory on every node that serves the API, such as an NFS mount." />`
    }
  <//>`;
}
