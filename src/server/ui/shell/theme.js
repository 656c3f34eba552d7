// Switches between the light and the dark theme. The default follows the operating system.

import { iconButton } from "../shared/controls.js";
import { readPreference, writePreference } from "./preferences.js";

/** @param {HTMLElement} container */
export function installThemeSwitch(container) {
  const { dataset } = document.documentElement;
  dataset.theme = readPreference("theme") ?? "";
  container.append(
    iconButton("Switch theme", "theme", () => {
      const opposite = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
      dataset.theme = dataset.theme === opposite ? "" : opposite;
      writePreference("theme", dataset.theme);
    }),
  );
}
