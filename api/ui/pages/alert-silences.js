// The silences of alerts, and the dialog that sets one.

import { FormDialog, confirmAction, openDialog } from "../components/dialog.js";
import { Checkbox, SelectField, TextField, useForm } from "../components/fields.js";
import { Button, Card } from "../components/layout.js";
import { useList } from "../components/pager.js";
import { Loaded } from "../components/states.js";
import { table, twoLines } from "../components/table.js";
import { withQuery } from "../lib/api.js";
import { absoluteTime } from "../lib/format.js";
import { html } from "../lib/html.js";
import { POLL_MS } from "../lib/resource.js";
import { seen, sendIf } from "../lib/seen.js";
import { may } from "../lib/session.js";

/** @import * as Api from "hedgerow-api" */

const SILENCES = "/alerts/silences";
const HOURS = Object.entries({
  1: "1 hour",
  4: "4 hours",
  24: "1 day",
  72: "3 days",
  168: "1 week",
  720: "30 days",
});

/** @param {{ alert?: Api.Alert }} props */
export function SetSilence({ alert }) {
  const { values, bind } = useForm({
    pattern: alert?.id ?? "",
    hours: "4",
    critical: alert?.severity === "critical",
    comment: "",
  });
  const save = async (/** @type {Api.Silence | undefined} */ present) => {
    const { hours, ...silence } = values;
    const body = { ...silence, duration_seconds: Number(hours) * 3600 };
    await sendIf(seen.silence(silence.pattern.trim(), present), "POST", SILENCES, body);
    return `Silenced ${silence.pattern}.`;
  };
  return html`<${FormDialog} title="Silence alerts" action="Silence" onSubmit=${save}
    overwrite="Replace that silence">
    <${TextField} label="Pattern" required ...${bind("pattern")}
      hint="An id (node_down:node-3), a kind (node_down), or the start of an id (mirror_*)." />
    <${SelectField} label="Duration" options=${HOURS} ...${bind("hours")} />
    <${TextField} label="Comment" maxlength="500" ...${bind("comment")} />
    <${Checkbox} label="Also silence critical alerts" ...${bind("critical")}
      hint="Otherwise a warning that becomes critical is sent." />
  <//>`;
}

/** @param {Api.Silence} silence */
function endButton(silence) {
  const { pattern } = silence;
  const end = () =>
    confirmAction({
      title: "End the silence?",
      action: "End",
      text: `Alerts that match ${pattern} will be sent again.`,
      onSubmit: async () => {
        await sendIf(seen.silence(pattern, silence), "DELETE", withQuery(SILENCES, { pattern }));
        return "Ended the silence.";
      },
    });
  return html`<${Button} kind="small" label="End the silence of ${pattern}" onClick=${end}>End<//>`;
}

/** @param {{ items: Api.Silence[] }} silences */
function silenceTable({ items }) {
  if (items.length === 0) return html`<p class="muted">Nothing is silenced.</p>`;
  return table("Silences", items, (one) => one.pattern, [
    { title: "Pattern", cell: (one) => twoLines(one.pattern, one.comment) },
    { title: "Covers", cell: (one) => (one.critical ? "All severities" : "Warnings") },
    { title: "Until", cell: (one) => absoluteTime(one.expires_at) },
    { title: "Set by", cell: (one) => one.author },
    may("operate") && { title: "Actions", kind: "actions", cell: endButton },
  ]);
}

export function Silences() {
  const silences = useList(SILENCES, POLL_MS);
  const add = html`<${Button} onClick=${() => openDialog(SetSilence, {})}>Add silence<//>`;
  return html`<${Card} title="Silences" actions=${may("operate") && add}
    summary="A silenced alert stays listed, and is neither posted nor mailed.">
    <${Loaded} resource=${silences}>${silenceTable}<//>
  <//>`;
}
