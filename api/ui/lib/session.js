// Who is signed in, and which controls their role gets. The server checks every request itself.
//
// Invariants: a token from a login link leaves the address and the history before any request; no
// tab uses a token that it got before the browser's last sign-out, even if it was not loaded then.

import { get, hasCode, rejection, token } from "./api.js";
import { failureText, logOut } from "./oidc.js";
import { load, save } from "./storage.js";
import { Store } from "./store.js";

/** @import * as Api from "hedgerow-api" */
/**
 * @typedef {object} Session
 * @property {Api.Identity} [identity]
 * @property {boolean} [checking]
 * @property {string} [error]
 * @property {boolean} [unavailable] the cluster cannot check the token now
 */

/** Between two attempts to sign in while the cluster is unavailable. */
const RETRY_MS = 5000;

export const session = new Store(/** @type {Session} */ ({}));

const ROLES = {
  /** See the cluster beyond one tenant's disks. */
  view: ["admin", "operator", "viewer"],
  /** Create, change and delete disks and snapshots, and read their data. */
  provision: ["admin", "operator", "tenant"],
  /** Run nodes, scrubs and backups, admit hosts, and give a disk to a tenant. */
  operate: ["admin", "operator"],
  /** Manage tokens, tenants, classes, backup targets and settings. */
  administer: ["admin"],
};

/** @typedef {keyof typeof ROLES} Right */

/** @param {Right} right */
export function may(right) {
  return ROLES[right].includes(session.value.identity?.role ?? "");
}

/** Whether the browser was signed out, in any tab, after this tab signed in. */
function isOutdated() {
  return load("sessionStorage", "signed-out") !== load("localStorage", "signed-out");
}

/**
 * Signs this tab out.
 * @param {string} [error] shown on the login page
 */
function leave(error) {
  const isLogin = session.value.identity?.name.startsWith("oidc.");
  if (isLogin && !error && token.value) void logOut(token.value);
  save("sessionStorage", "token", null);
  token.set(null);
  session.set({ error });
}

/** Signs every tab out, and forgets the token of "Stay signed in", whoever's it is. */
export function signOut() {
  save("localStorage", "token", null);
  save("localStorage", "signed-out", String(Date.now()));
  leave();
}

/** @param {Error | null} error why the server refuses this tab's token */
function onRejection(error) {
  const wasSignedIn = session.value.identity !== undefined;
  // Who reads "You were signed out" must not leave a browser that a reload signs in.
  if (wasSignedIn || load("localStorage", "token") === token.value) {
    save("localStorage", "token", null);
  }
  leave(`${wasSignedIn ? "You were signed out. " : ""}${error?.message}`);
}

/**
 * @param {string} secret
 * @param {boolean} [remember] keeps the token after the tab is closed
 */
export async function signIn(secret, remember = false) {
  // Anything else cannot be sent in a header.
  if (!/^[!-~]+$/.test(secret)) return leave("That is not a token.");
  if (load("sessionStorage", "token") !== secret) save("sessionStorage", "token", null);
  save("sessionStorage", "signed-out", load("localStorage", "signed-out"));
  token.set(secret);
  session.set({ checking: true });
  await checkToken(secret, remember);
}

/**
 * @param {string} secret
 * @param {boolean} remember
 */
async function checkToken(secret, remember) {
  if (token.value !== secret) return;
  try {
    const identity = await get("/whoami");
    if (token.value !== secret) return;
    save(remember ? "localStorage" : "sessionStorage", "token", secret);
    session.set({ identity });
  } catch (error) {
    // The server is away or busy. A stored token is kept, so that a reload tries it again.
    if (token.value !== secret) return;
    const unavailable = hasCode(error, "unavailable");
    session.set({ error: /** @type {Error} */ (error).message, unavailable });
    if (unavailable) setTimeout(() => void checkToken(secret, remember), RETRY_MS);
  }
}

/** Follows a `#token=SECRET` link, or that of a failed login; returns whether there was one. */
function followLoginLink() {
  const [, key, value] = /^#(token|login-error)=(.*)$/.exec(location.hash) ?? [];
  if (key === undefined) return false;
  history.replaceState(null, "", `${location.pathname}#/`);
  if (key === "token") void signIn(value);
  else session.set({ error: failureText(value) });
  return true;
}

export function startSession() {
  rejection.subscribe(onRejection);
  // A page that returns from the back-forward cache has missed the storage events.
  for (const event of ["storage", "pageshow"]) {
    addEventListener(event, () => token.value !== null && isOutdated() && leave());
  }
  addEventListener("hashchange", followLoginLink);
  if (isOutdated()) save("sessionStorage", "token", null);
  const stored = load("sessionStorage", "token") ?? load("localStorage", "token");
  if (!followLoginLink() && stored) void signIn(stored);
}
