// Login by OpenID Connect. The node does the protocol, and ends it with a login link.

const OIDC = new URL("../../oidc", import.meta.url).href;

/** @type {Record<string, string>} By the class that the node names. Its log has the cause. */
const FAILURES = {
  role: "None of your groups has a role here. Ask an administrator.",
  denied: "The identity provider has refused the login.",
  expired: "That login took too long, or began in another browser. Try again.",
  limit: "Too many logins from this address have failed. Wait a minute.",
  provider: "The identity provider cannot be used. The node's log says why.",
};

/** @param {string} kind */
export function failureText(kind) {
  return Object.hasOwn(FAILURES, kind) ? FAILURES[kind] : "The login failed. Try again.";
}

/** @returns {Promise<string | null>} where a login begins, if the node offers one */
export async function loginUrl() {
  const response = await fetch(OIDC).catch(() => null);
  return response?.ok ? (await response.json()).login_url : null;
}

/**
 * Revokes the token of such a login.
 * @param {string} secret
 */
export async function logOut(secret) {
  const headers = { Authorization: `Bearer ${secret}` };
  // It expires by itself if this fails.
  await fetch(`${OIDC}/logout`, { method: "POST", headers, keepalive: true }).catch(() => null);
}
