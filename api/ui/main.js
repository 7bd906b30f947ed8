// Starts the UI: the login page, or the console once a token is accepted.

import { render } from "./vendor/preact.js";
import { Shell } from "./components/shell.js";
import { html } from "./lib/html.js";
import { session, startSession } from "./lib/session.js";
import { useStore } from "./lib/store.js";
import { isPlugIn, startPlugIn } from "./lib/vsphere.js";
import { Login, Unavailable } from "./pages/login.js";

function App() {
  const { identity, checking, error, unavailable } = useStore(session);
  if (identity) return html`<${Shell} key=${identity.name} identity=${identity} />`;
  if (unavailable) return html`<${Unavailable} />`;
  return html`<${Login} checking=${checking} error=${error} />`;
}

if (isPlugIn) startPlugIn();
startSession();
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
