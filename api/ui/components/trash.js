// What the dialogs that delete, or that the trash can block, have in common.
//
// Invariant: a dialog promises the trash only if the cluster has one.

import { useState } from "../vendor/preact-hooks.js";
import { hasCode, warnings, withQuery } from "../lib/api.js";
import { absoluteTime, duration } from "../lib/format.js";
import { html } from "../lib/html.js";
import { SLOW_POLL_MS, useResource } from "../lib/resource.js";
import { may } from "../lib/session.js";
import { FormDialog } from "./dialog.js";
import { Checkbox } from "./fields.js";

/** @import * as Api from "hedgerow-api" */
/** @import { exchange } from "../lib/api.js" */
/** @import { View } from "../lib/html.js" */
/** @import { Resource } from "../lib/resource.js" */

/** The feature level from which a cluster has a trash. */
const TRASH_LEVEL = 25;

/**
 * Says what a deletion does to `subject`, such as "the disk and its 2 snapshots".
 * @param {{ subject: string }} props
 */
export function DeletionOutcome({ subject }) {
  // A tenant may not read the settings, and learns only whether there is a trash.
  const isTenant = !may("view");
  /** @type {Resource<Api.ClusterSettings>} */
  const { data, error } = useResource(isTenant ? "/trash?limit=1" : "/settings", SLOW_POLL_MS);
  const hasTrash = data && !isTenant && data.feature_level >= TRASH_LEVEL;
  const keptMs = hasTrash ? data.settings.trash_time_ms : 0;
  let text = `This deletes ${subject}.`;
  if (keptMs) {
    const time = `${duration(keptMs / 1000)}, or less if a pool is over 80\u00a0% full`;
    text = `This moves ${subject} to the trash, for ${time}.`;
  } else if (data && isTenant) {
    text = `This moves ${subject} to the trash, for the time that your provider has set.`;
  } else if (data || hasCode(error, "needs_upgrade")) {
    text = `This destroys ${subject}. The cluster keeps no trash, so it cannot be undone.`;
  }
  return html`<p>${text}</p>`;
}

/**
 * The message after a deletion of `name`. It publishes the warnings of the answer.
 * @param {string} name
 * @param {Awaited<ReturnType<typeof exchange>>} answer
 */
export function deletionMessage(name, answer) {
  if (answer.warnings.length > 0) warnings.set(answer.warnings);
  const expiry = answer.headers.get("Hedgerow-Trash-Expires");
  if (!expiry) return `Deleted ${name}.`;
  return `Deleted ${name}. You can undelete it under Trash until ${absoluteTime(expiry)}.`;
}

/**
 * A `FormDialog` for a change that entries of the trash can block. After such a refusal it offers
 * to purge them. `onSubmit` gets a function that adds the answer to the request's path.
 * @param {{ onSubmit: (withPurge: (target: string) => string) => Promise<string>,
 *   children: View }} props
 */
export function PurgingDialog({ onSubmit, children, ...rest }) {
  const [isBlocked, setBlocked] = useState(false);
  const [purge, setPurge] = useState(false);
  const submit = () =>
    onSubmit((target) => withQuery(target, { purge })).catch((error) => {
      if (hasCode(error, "blocked_by_trash")) setBlocked(true);
      throw error;
    });
  return html`<${FormDialog} ...${rest} onSubmit=${submit} ...${purge && { danger: true }}>
    ${children}
    ${
      isBlocked &&
      html`<${Checkbox} label="Purge what blocks this from the trash" value=${purge}
        hint="That destroys its data, and cannot be undone." onValue=${setPurge} />`
    }
  <//>`;
}
