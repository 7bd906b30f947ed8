// The console as a remote plug-in of the vSphere Client, whose manifest is ../vsphere-plugin.json.

import { theme } from "./theme.js";

/**
 * What is used of the vSphere Client's JavaScript API.
 * @typedef {{ name: string }} Theme
 * @typedef {object} ClientSdk
 * @property {(ready: () => void) => void} initialize
 * @property {{ getTheme: () => Theme }} app
 * @property {{ onThemeChanged: (listener: (theme: Theme) => void) => void }} event
 */

export const isPlugIn = location.pathname.endsWith("/vsphere.html");

/** Loads that API from vCenter, and follows the client's theme. */
export function startPlugIn() {
  const script = document.createElement("script");
  script.src = "/api/ui/htmlClientSdk.js";
  script.addEventListener("load", () => {
    /** @type {ClientSdk} */
    const sdk = Reflect.get(window, "htmlClientSdk");
    const follow = (/** @type {Theme} */ { name }) => theme.set(name === "dark" ? name : "light");
    sdk.initialize(() => {
      follow(sdk.app.getTheme());
      sdk.event.onThemeChanged(follow);
    });
  });
  document.head.append(script);
}
