// The dialog that creates or edits a class of service.

import { FormDialog } from "../components/dialog.js";
import { NameField, TextField, useForm } from "../components/fields.js";
import { path, send } from "../lib/api.js";
import { changes, isUnchanged } from "../lib/changes.js";
import { html } from "../lib/html.js";
import { seen, sendIf } from "../lib/seen.js";
import { PolicyFields, QosFields, policyOf, policyValues, qosOf } from "./policy-fields.js";
import { isWeaker, redundancyQuestion } from "./questions.js";

/** @import * as Api from "hedgerow-api" */

/** @param {{ stored?: Api.Class }} props */
export function EditClass({ stored }) {
  const before = {
    name: stored?.name ?? "",
    description: stored?.description ?? "",
    ...policyValues(stored),
  };
  const form = useForm(before);
  const { values, bind } = form;
  /** @type {(values: typeof before) => Api.NewClass} */
  const body = (one) => ({
    name: one.name,
    description: one.description,
    ...policyOf(one),
    qos: qosOf(one),
  });
  const save = async () => {
    const change = changes(body(before), body(values));
    if (stored) await sendIf(seen.class(stored), "PATCH", path`/classes/${stored.name}`, change);
    else await send("POST", "/classes", body(values));
    return `Saved ${values.name}.`;
  };
  const isLowered = stored !== undefined && isWeaker(before, values);
  return html`<${FormDialog} title=${stored ? `Edit ${stored.name}` : "Add a class of service"} wide
    action=${stored ? "Save" : "Create class"} onSubmit=${save}
    question=${isLowered && redundancyQuestion("the disks that get this class later", values)}
    disabled=${stored && isUnchanged(before, values)}
    note=${stored && "Existing disks keep their settings."}>
    <div class="columns fields">
      ${!stored && html`<${NameField} maxlength="63" ...${bind("name")} />`}
      <${TextField} label="Description" maxlength="1024" placeholder="Optional"
        ...${bind("description")} />
    </div>
    <${PolicyFields} form=${form} />
    <${QosFields} form=${form} />
  <//>`;
}
