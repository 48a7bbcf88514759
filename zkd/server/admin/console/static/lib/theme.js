// Light or dark: the system's choice, unless the user has chosen the other one.

import { useObserved } from "./events.js";

const KEY = "zkd.theme";
const systemIsDark = matchMedia("(prefers-color-scheme: dark)");
const changes = new EventTarget();
const systemTheme = () => (systemIsDark.matches ? "dark" : "light");
let chosen = null;

function apply() {
  document.documentElement.dataset.theme = chosen ?? systemTheme();
  changes.dispatchEvent(new Event("change"));
}

export function chooseTheme(theme) {
  chosen = theme === systemTheme() ? null : theme;
  apply();
  try {
    if (chosen) localStorage.setItem(KEY, chosen);
    else localStorage.removeItem(KEY);
  } catch {
    // Without storage the choice lasts until the page is loaded again.
  }
}

/** Returns "light" or "dark", and renders again when that changes. */
export const useTheme = () => useObserved(changes, "change", () => document.documentElement.dataset.theme);

try {
  chosen = localStorage.getItem(KEY);
} catch {
  // The browser forbids storage.
}
systemIsDark.addEventListener("change", apply);
apply();
