// The dialog that sets a bucket's policy, and the field for a policy document.

import { useRef } from "../vendor/preact-hooks.js";
import { FormDialog } from "../components/dialog.js";
import { TextField, useForm } from "../components/fields.js";
import { get, path, send } from "../lib/api.js";
import { html } from "../lib/html.js";

/** @import { FieldProps } from "../components/fields.js" */

/** @param {FieldProps<string>} props others go to the element */
export function PolicyField(props) {
  return html`<${TextField} class="document" rows="8"
    placeholder='{"Version": "2012-10-17", "Statement": […]}' ...${props} />`;
}

/** @param {{ bucket: string, policy: string }} props */
export function EditPolicy({ bucket, policy }) {
  const { values, bind } = useForm({ policy });
  const known = useRef(policy);
  const save = async () => {
    const present = (await get(path`/buckets/${bucket}/settings`)).policy ?? "";
    if (present !== known.current) {
      known.current = present;
      throw new Error("The policy was changed meanwhile. Save again to replace that change.");
    }
    await send("PUT", path`/buckets/${bucket}/policy`, values);
    return "Saved the policy.";
  };
  return html`<${FormDialog} title="Policy of ${bucket}" action="Save" wide onSubmit=${save}>
    <${PolicyField} label="Policy" rows="16" required ...${bind("policy")}
      hint="An S3 bucket policy in JSON. The bucket's ARN is arn:aws:s3:::${bucket}." />
  <//>`;
}
