// The control that selects a time range for the Overview and the job list.

import { select } from "./controls.js";
import { refreshSoon } from "./dom.js";
import { atTime, between, ranged, told } from "./range.js";
import { href } from "./routes.js";

export const TIME_RANGES = {
  hour: "Last hour",
  today: "Today",
  yesterday: "Yesterday",
  day: "Last 24 hours",
  week: "Last 7 days",
  month: "Last 30 days",
};

/**
 * @param {Route} route
 * @param {string} defaultLabel The label for a URL without a time range.
 */
export function timeSelect({ path, query }, defaultLabel) {
  const selected = ranged(query);
  const presets = Object.entries(TIME_RANGES).filter(([, label]) => label !== defaultLabel);
  /** @type {Record<string, string>} */
  const options = {
    "": defaultLabel,
    ...Object.fromEntries(presets),
    ...(selected === "between" && { between: told(query) }),
    custom: "Custom range…",
  };
  return select("Time range", options, selected in options ? selected : "", async (value) => {
    /** @type {Record<string, string>} */
    const preset = value ? { ended: value } : {};
    const time = value === "custom" ? await between(query) : preset;
    if (time) location.hash = href(path.join("/"), Object.fromEntries(atTime(query, time)));
    // The user closed the dialog, and a refresh restores the previous option.
    else refreshSoon();
  });
}
