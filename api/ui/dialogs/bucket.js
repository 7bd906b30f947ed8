// The dialogs that create and delete a bucket, and set its quotas.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, NameField, TextField, useForm } from "../components/fields.js";
import { HoldWarnings, LockWarning } from "../components/guards.js";
import { Notice } from "../components/layout.js";
import { QuantityField, SIZE_UNITS, quantity, valueOf } from "../components/quantity.js";
import { DeletionOutcome, deletionMessage } from "../components/trash.js";
import { path, send, withQuery } from "../lib/api.js";
import { changes, isUnchanged } from "../lib/changes.js";
import { bytes, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link, navigate } from "../lib/router.js";
import { exchangeIf, seen, sendIf } from "../lib/seen.js";
import { DiskFields, diskValues, settingsOf } from "./disk-fields.js";
import { qosOf } from "./policy-fields.js";

/** @import * as Api from "hedgerow-api" */

export function CreateBucket() {
  const form = useForm({ name: "", ...diskValues() });
  const { values, bind } = form;
  const create = async () => {
    /** @type {Api.BucketSpec} */
    const spec = { name: values.name, ...settingsOf(values), qos: qosOf(values) };
    delete spec.block_size;
    await send("POST", "/buckets", spec);
    navigate(link("buckets", values.name));
    return `Created ${values.name}.`;
  };
  return html`<${FormDialog} title="Add a bucket" action="Create bucket" wide onSubmit=${create}>
    <${NameField} minlength="3" maxlength="63" ...${bind("name")}
      hint="3 to 63 lower-case letters, digits, hyphens and dots." />
    <${DiskFields} form=${form} kind="bucket" />
  <//>`;
}

/** @param {{ bucket: Api.BucketDetails }} props */
export function EditQuotas({ bucket }) {
  const before = {
    size: quantity(bucket.quota_bytes, SIZE_UNITS),
    objects: String(bucket.quota_objects ?? ""),
  };
  const { values, bind } = useForm(before);
  /** @type {(values: typeof before) => Api.BucketChange} */
  const body = ({ size, objects }) => ({
    quota_bytes: valueOf(size),
    quota_objects: objects === "" ? null : Number(objects),
  });
  const save = async () => {
    const change = changes(body(before), body(values));
    await sendIf(seen.bucket(bucket), "PATCH", path`/buckets/${bucket.name}`, change);
    return `Saved ${bucket.name}.`;
  };
  return html`<${FormDialog} title="Quotas of ${bucket.name}" action="Save" onSubmit=${save}
    disabled=${isUnchanged(before, values)}>
    <${QuantityField} label="Maximum size" placeholder="Unlimited" ...${bind("size")}
      hint="With older versions and unfinished uploads. It has ${bytes(bucket.total_bytes)} now." />
    <${TextField} label="Maximum objects" inputmode="numeric" pattern="[0-9]{1,15}"
      title="A whole number" placeholder="Unlimited" ...${bind("objects")} />
  <//>`;
}

/** @param {{ bucket: Api.Bucket }} props */
export function DeleteBucket({ bucket }) {
  const { values, bind } = useForm({ name: "", force: false });
  const title = `Delete ${bucket.name}?`;
  if (bucket.protected) {
    return html`<${FormDialog} title=${title} action="Delete bucket" danger disabled>
      <${Notice} tone="info">This bucket is protected. Edit its disk and turn that off first.<//>
    <//>`;
  }
  const remove = async () => {
    const target = withQuery(path`/buckets/${bucket.name}`, { force: values.force });
    const answer = await exchangeIf(seen.bucket(bucket), "DELETE", target);
    navigate(link("buckets"));
    return deletionMessage(bucket.name, answer);
  };
  const oldBytes = bucket.total_bytes - bucket.bytes;
  const contents = [
    bucket.objects > 0 && `${plural(bucket.objects, "object")} (${bytes(bucket.bytes)})`,
    oldBytes > 0 && `${bytes(oldBytes)} of old versions and unfinished uploads`,
    bucket.snapshots > 0 && plural(bucket.snapshots, "snapshot"),
  ].filter(Boolean);
  const hasContents = contents.length > 0;
  const subject = hasContents ? `the bucket with its ${contents.join(" and ")}` : "the bucket";
  return html`<${FormDialog} title=${title} action="Delete bucket" danger onSubmit=${remove}
    disabled=${values.name !== bucket.name || (hasContents && !values.force)}>
    ${
      hasContents || values.force
        ? html`<${DeletionOutcome} subject=${subject} />`
        : html`<p>It has no objects or snapshots. An empty bucket is not kept in the trash.</p>`
    }
    <${LockWarning} bucket=${bucket.name} />
    ${bucket.snapshots > 0 && html`<${HoldWarnings} disk=${bucket.name} />`}
    <${TextField} label="Type the bucket's name to confirm" ...${bind("name")} />
    <${Checkbox} label="Delete it with its objects, versions and snapshots" ...${bind("force")} />
  <//>`;
}
