// The badge of a disk, share or bucket that is protected against deletion.

import { html } from "../lib/html.js";
import { Badge } from "./layout.js";

/** @param {{ protected: boolean, protected_by_tenant: boolean }} item */
export function protectedBadge({ protected: isProtected, protected_by_tenant: isByTenant }) {
  return isProtected && html`<${Badge} icon="lock">Protected${isByTenant && " by its tenant"}<//>`;
}
