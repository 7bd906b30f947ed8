// The dialogs that create an access key, and show its limits.

import { Copyable } from "../components/copy.js";
import { Dialog, FormDialog, closeDialog, openDialog } from "../components/dialog.js";
import { Checkbox, Disclosure, SelectField, TextField, useForm } from "../components/fields.js";
import { Button, Facts, Notice } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { QuantityField, TIME_UNITS, valueOf } from "../components/quantity.js";
import { exchange } from "../lib/api.js";
import { absoluteTime, printable, sentence } from "../lib/format.js";
import { html } from "../lib/html.js";
import { may } from "../lib/session.js";
import { PolicyField } from "./bucket-policy.js";
import { ShowSecret } from "./secret.js";

/** @import * as Api from "hedgerow-api" */
/** @import { Quantity } from "../components/quantity.js" */
/** @import { View } from "../lib/html.js" */

const ALL_BUCKETS = {
  warning: "No bucket is listed, so this key opens every bucket of its owner, also future ones.",
  label: "Allow all buckets",
};

/**
 * @param {string} none
 * @param {{ name: string }[]} items
 */
function choices(none, items) {
  return [["", none], ...items.map(({ name }) => [name, name])];
}

/** @param {string} text */
function linesOf(text) {
  return text.split("\n").flatMap((line) => line.trim() || []);
}

/** @param {Quantity} lifetime */
function endOf(lifetime) {
  const seconds = valueOf(lifetime);
  if (seconds === null) return null;
  const end = new Date(Date.now() + seconds * 1000);
  if (end.getUTCFullYear() <= 9999) return end.toISOString();
  throw new Error("The expiry is too far away. Leave it empty for a key that never expires.");
}

/**
 * The warnings are shown in the dialog, which would cover a toast.
 * @param {{ json: Api.AccessKey & { secret?: string | null }, warnings: string[] }} answer
 */
function showCreated({ json: { secret, ...key }, warnings }) {
  const notices = warnings.map((text) => html`<${Notice} tone="warn">${sentence(text)}<//>`);
  if (key.issuer) return openDialog(ShowKey, { accessKey: key, notices });
  openDialog(ShowSecret, {
    notices,
    title: `Access key ${key.name}`,
    text: "Give these to an S3 client. A Swift client takes them as its user and its key.",
    label: "the access key",
    secret: `AWS_ACCESS_KEY_ID=${key.id}\nAWS_SECRET_ACCESS_KEY=${secret}`,
  });
}

export function CreateKey() {
  const { values, bind } = useForm({
    name: "",
    tenant: "",
    className: "",
    readOnly: false,
    buckets: "",
    lifetime: { amount: "", unit: "days", units: TIME_UNITS },
    policy: "",
    issuer: "",
    subjects: "",
  });
  const tenants = useList(may("operate") && "/tenants").data?.items ?? [];
  const classes = useList("/classes").data?.items ?? [];
  const [policy, subjects] = [values.policy.trim(), linesOf(values.subjects)];
  const [issuer, buckets] = [values.issuer.trim(), linesOf(values.buckets)];
  const create = async () => {
    /** @type {Api.NewAccessKey} */
    const key = {
      name: values.name,
      tenant: values.tenant || null,
      class: values.className || null,
      read_only: values.readOnly,
      buckets: buckets.length > 0 ? buckets : undefined,
      expires: endOf(values.lifetime),
      policy: policy || null,
      issuer: issuer || null,
      subjects: subjects.length > 0 ? subjects : undefined,
    };
    showCreated(await exchange("POST", "/keys", key));
  };
  return html`<${FormDialog} title="Create an access key" action="Create key" wide
    question=${buckets.length === 0 && !policy && ALL_BUCKETS} onSubmit=${create}>
    <div class="columns fields">
      <${TextField} label="Name" required maxlength="63" ...${bind("name")}
        hint="The person or program that will use it." />
      <${QuantityField} label="Expires after" placeholder="Never" ...${bind("lifetime")} />
      ${
        tenants.length > 0 &&
        html`<${SelectField} label="Tenant" options=${choices("None", tenants)} ...${bind("tenant")}
        hint="It opens this tenant's buckets, or with none those that have no tenant." />`
      }
      <${SelectField} label="Class of service" options=${choices("The default policy", classes)}
        hint="For the buckets that it creates." ...${bind("className")} />
    </div>
    <${TextField} label="Buckets and prefixes" rows="2" placeholder="All" ...${bind("buckets")}
      hint="One a line: BUCKET, BUCKET/PREFIX/ or BUCKET/PREFIX*. It then reaches only these." />
    <${Checkbox} label="Allow only reads and listings" ...${bind("readOnly")} />
    <${Disclosure} title="Policy" summary=${policy ? "Set" : "None"}>
      <${PolicyField} label="Policy document" ...${bind("policy")}
        hint="JSON without a Principal. The key may do only what this allows too." />
    <//>
    <${Disclosure} title="Web identity" summary=${issuer || "None: the key has a secret"}>
      <${TextField} label="Issuer" type="url" placeholder="https://" ...${bind("issuer")}
        required=${subjects.length > 0}
        hint="An OpenID Connect provider that the nodes list in s3.issuers." />
      <${TextField} label="Subjects" rows="2" required=${issuer !== ""} ...${bind("subjects")}
        hint="One a line, with * and ? as wildcards. Their tokens get temporary credentials." />
    <//>
  <//>`;
}

/** @param {{ accessKey: Api.AccessKey, notices?: View }} props */
export function ShowKey({ accessKey: key, notices }) {
  const lines = (/** @type {string[]} */ texts) =>
    texts.map((text) => html`<div>${printable(text)}</div>`);
  return html`<${Dialog} title="Access key ${key.name}" wide>
    <div class="dialog-body">
      ${notices}
      ${
        key.issuer &&
        html`<p>
            A client needs no secret. Give it this role, and the path of its token from the issuer
            in <code>AWS_WEB_IDENTITY_TOKEN_FILE</code>.
          </p>
          <${Copyable} label="the role's ARN" text="AWS_ROLE_ARN=${key.role_arn}" />`
      }
      <${Facts} rows=${[
        Boolean(key.issuer) && ["Issuer", key.issuer],
        Boolean(key.issuer) && ["Subjects", lines(key.subjects)],
        ["Buckets and prefixes", key.buckets.length > 0 ? lines(key.buckets) : "All"],
        ["Read-only", key.read_only ? "Yes" : "No"],
        ["Expires", key.expires ? absoluteTime(key.expires) : "Never"],
      ]} />
      ${key.policy && html`<h3>Policy</h3><${Copyable} label="the policy" text=${key.policy} />`}
    </div>
    <footer><${Button} kind="primary" onClick=${closeDialog}>Done<//></footer>
  <//>`;
}
