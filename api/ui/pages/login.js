// The login page.

import { useEffect, useState } from "../vendor/preact-hooks.js";
import { Copyable } from "../components/copy.js";
import { Checkbox, TextField, useForm } from "../components/fields.js";
import { Button, Notice } from "../components/layout.js";
import { html } from "../lib/html.js";
import { loginUrl } from "../lib/oidc.js";
import { signIn } from "../lib/session.js";
import { isPlugIn } from "../lib/vsphere.js";

/** @param {{ checking?: boolean, error?: string }} props */
export function Login({ checking, error }) {
  const { values, bind } = useForm({ secret: "", remember: false });
  const [provider, setProvider] = useState(/** @type {string | null} */ (null));
  useEffect(() => void (isPlugIn || loginUrl().then(setProvider)), []);
  useEffect(() => {
    document.title = "Sign in · Hedgerow";
    document.querySelector("input")?.focus();
  }, [checking]);
  const onSubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    void signIn(values.secret.trim(), values.remember);
  };
  const brand = html`<div class="brand">Hedgerow</div>`;
  if (checking && values.secret === "") {
    return html`<main class="login" aria-busy="true">${brand}</main>`;
  }
  return html`<main class="login">
    ${brand}
    <form class="card" onSubmit=${onSubmit}>
      <h1>Sign in</h1>
      ${error && html`<${Notice} tone="bad">${error}<//>`}
      ${provider && html`<a class="button primary" href=${provider}>Use single sign-on</a>`}
      <${TextField} label="Access token" type="password" required maxlength="512"
        autocomplete="current-password" ...${bind("secret")} />
      <${Checkbox} label="Stay signed in on this browser" ...${bind("remember")} />
      <${Button} type="submit" kind=${provider ? "" : "primary"} aria-busy=${checking}>
        Sign in
      <//>
    </form>
    <div class="stack tight">
      <p class="muted small">No token yet? An administrator can create one:</p>
      <${Copyable} label="the command" text="hedgerow token create me --role admin" />
    </div>
  </main>`;
}

/** Takes the login form's place while the cluster cannot check a token. */
export function Unavailable() {
  return html`<main class="login">
    <div class="brand">Hedgerow</div>
    <div class="card">
      <h1>The cluster is unavailable</h1>
      <${Notice} tone="bad">
        No majority of its metadata nodes answers, so reads and writes may fail or stall.
      <//>
      <p class="muted">Start the nodes that are down. This page continues by itself.</p>
      <${Copyable} label="the command that names them" text="hedgerow doctor" />
    </div>
  </main>`;
}
