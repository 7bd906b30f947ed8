// The sections of the console: their routes, their place in the navigation, and who sees them.

import { Alerts } from "./alerts.js";
import { Audit } from "./audit.js";
import { BackupTarget } from "./backup-target.js";
import { Backups } from "./backups.js";
import { Bucket } from "./bucket.js";
import { Buckets } from "./buckets.js";
import { Classes } from "./classes.js";
import { Damage } from "./damage.js";
import { Dashboard } from "./dashboard.js";
import { Destinations } from "./destinations.js";
import { Disk } from "./disk.js";
import { Disks, Shares } from "./disks.js";
import { Drives } from "./drives.js";
import { Keys } from "./keys.js";
import { KeyService } from "./kms.js";
import { Mirror, Mirrors } from "./mirrors.js";
import { Node } from "./node.js";
import { Nodes } from "./nodes.js";
import { Proxies } from "./proxies.js";
import { Settings } from "./settings.js";
import { Tasks } from "./tasks.js";
import { Tenants } from "./tenants.js";
import { Credentials, Tokens } from "./tokens.js";
import { Trash } from "./trash.js";
import { Usage } from "./usage.js";

/** @import { View } from "../lib/html.js" */

/**
 * @typedef {object} Section
 * @property {string} id the first part of its routes
 * @property {string} label
 * @property {string} icon
 * @property {() => View} page
 * @property {(props: { item: string }) => View} [detail] the page of one item
 * @property {import("../lib/session.js").Right} [needs]
 * @property {string} [below] the section that links to it, and stands for it if the user has that
 */

/** @type {Record<string, Section[]>} The sections of each group. */
export const NAVIGATION = {
  "": [{ id: "", label: "Dashboard", icon: "dashboard", page: Dashboard }],
  Storage: [
    { id: "disks", label: "Disks", icon: "disk", page: Disks, detail: Disk },
    { id: "shares", label: "Shares", icon: "folder", page: Shares, detail: Disk },
    { id: "buckets", label: "Buckets", icon: "bucket", page: Buckets, detail: Bucket },
    { id: "keys", label: "Access keys", icon: "lock", page: Keys },
    { id: "destinations", label: "Destinations", icon: "bell", page: Destinations, needs: "view" },
    {
      id: "backups",
      label: "Backups",
      icon: "backup",
      page: Backups,
      detail: BackupTarget,
      needs: "view",
    },
    { id: "mirrors", label: "Mirrors", icon: "copy", page: Mirrors, detail: Mirror, needs: "view" },
    { id: "classes", label: "Classes", icon: "layers", page: Classes },
    { id: "trash", label: "Trash", icon: "trash", page: Trash },
  ],
  Cluster: [
    { id: "nodes", label: "Nodes", icon: "node", page: Nodes, detail: Node, needs: "view" },
    { id: "drives", label: "Drives", icon: "drive", page: Drives, needs: "view" },
    { id: "proxies", label: "Proxies", icon: "proxy", page: Proxies, needs: "view" },
    { id: "tasks", label: "Tasks", icon: "task", page: Tasks },
    { id: "alerts", label: "Alerts", icon: "bell", page: Alerts, needs: "view" },
    { id: "damage", label: "Damage", icon: "warn", page: Damage, needs: "view" },
  ],
  Administration: [
    { id: "tenants", label: "Tenants", icon: "tenant", page: Tenants, needs: "view" },
    { id: "usage", label: "Usage", icon: "clock", page: Usage, below: "tenants" },
    { id: "tokens", label: "Tokens", icon: "key", page: Tokens, needs: "administer" },
    { id: "credentials", label: "Credentials", icon: "file", page: Credentials, needs: "operate" },
    { id: "kms", label: "Key service", icon: "lock", page: KeyService, needs: "administer" },
    { id: "audit", label: "Audit log", icon: "audit", page: Audit },
    { id: "settings", label: "Settings", icon: "settings", page: Settings, needs: "view" },
  ],
};
