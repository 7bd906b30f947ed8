// The dialog that sets a bucket's policy, and the field for a policy document.

import { FormDialog } from "../components/dialog.js";
import { TextField, useForm } from "../components/fields.js";
import { path } from "../lib/api.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";

/** @import * as Api from "hedgerow-api" */
/** @import { FieldProps } from "../components/fields.js" */

/** @param {FieldProps<string>} props others go to the element */
export function PolicyField(props) {
  return html`<${TextField} class="document" rows="8"
    placeholder='{"Version": "2012-10-17", "Statement": […]}' ...${props} />`;
}

/** @param {{ bucket: string, settings: Api.BucketSettings }} props */
export function EditPolicy({ bucket, settings }) {
  const { values, bind } = useForm({ policy: settings.policy ?? "" });
  const save = async (present = settings) => {
    const what = seen.bucketSettings(bucket, present);
    await sendIf(what, "PUT", path`/buckets/${bucket}/policy`, values);
    return "Saved the policy.";
  };
  return html`<${FormDialog} title="Policy of ${bucket}" action="Save" wide onSubmit=${save}
    overwrite="Save my policy anyway">
    <${PolicyField} label="Policy" rows="16" required ...${bind("policy")}
      hint="An S3 bucket policy in JSON. The bucket's ARN is arn:aws:s3:::${bucket}." />
  <//>`;
}
