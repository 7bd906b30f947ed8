// The choice between the light, the dark and the system's theme.

import { load, save } from "./storage.js";
import { Store } from "./store.js";

/** "light", "dark" or "system". */
export const theme = new Store(load("localStorage", "theme") ?? "system");

/** The theme in effect: "light" or "dark". */
export const appearance = new Store("light");

const systemIsDark = matchMedia("(prefers-color-scheme: dark)");

function apply() {
  const isDark = theme.value === "system" ? systemIsDark.matches : theme.value === "dark";
  const name = isDark ? "dark" : "light";
  document.documentElement.dataset.theme = name;
  appearance.set(name);
}

theme.subscribe((name) => {
  save("localStorage", "theme", name);
  apply();
});
systemIsDark.addEventListener("change", apply);
apply();
