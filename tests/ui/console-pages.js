// What console.test.js creates, and the pages that it then visits.

export const DISK = "made-in-the-browser";
export const SHARE = "files";
export const BUCKET = "photos";
export const FOLDER = "a #?%+ü/";

/** The route and the heading of every page. */
export const PAGES = [
  ["", "Dashboard"],
  ["disks", "Disks"],
  [`disks/${DISK}`, DISK],
  [`disks/${DISK}?tab=snapshots`, DISK],
  [`disks/${DISK}?tab=clones`, DISK],
  ["shares", "Shares"],
  [`shares/${SHARE}`, SHARE],
  ["?period=month", "Dashboard"],
  ["buckets", "Buckets"],
  [`buckets/${BUCKET}?prefix=${encodeURIComponent(FOLDER)}`, BUCKET],
  ["keys", "Access keys"],
  ["backups", "Backups"],
  ["mirrors", "Mirrors"],
  ["classes", "Classes of service"],
  ["trash", "Trash"],
  ["nodes", "Nodes"],
  ["drives", "Drives"],
  ["proxies", "Proxies"],
  ["tasks", "Tasks"],
  ["alerts", "Alerts"],
  ["damage", "Damage"],
  ["tenants", "Tenants"],
  ["usage", "Usage"],
  ["tokens", "Tokens"],
  ["credentials", "Credentials"],
  ["kms", "Key service"],
  ["audit", "Audit log"],
  ["settings", "Settings"],
];
