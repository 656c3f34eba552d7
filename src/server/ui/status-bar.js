// A stacked bar that shows how the jobs of a queue or group are divided among the statuses.

import { digits, h } from "./dom.js";
import { STATUSES } from "./job-status.js";
import { styled } from "./render.js";

/**
 * Finished work comes first, so that the bar also reads as a progress bar.
 * @type {Status[]}
 */
const ORDER = ["succeeded", "failed", "canceled", "running", "on-hold", "waiting"];

/** @param {StatusCounts} counts */
export function statusBar(counts) {
  const present = ORDER.filter((status) => counts[status] > 0);
  const labels = present.map((status) => `${digits(counts[status])} ${STATUSES[status].label}`);
  const segments = present.map((status, index) =>
    styled(h(`span.${status}`, { "data-key": status, title: labels[index] }), { "flex-grow": counts[status] }),
  );
  return h("div.status-bar", { role: "img", "aria-label": labels.join(", ") || "No jobs" }, segments);
}

/**
 * Returns the nonzero counts as links to the jobs.
 * @param {StatusCounts} counts
 * @param {(status: Status) => string} hrefOf
 */
export function statusLegend(counts, hrefOf) {
  const links = ORDER.filter((status) => counts[status] > 0).map((status) =>
    h(
      `a.${status}`,
      { href: hrefOf(status), "data-key": status },
      h("b", {}, digits(counts[status])),
      ` ${STATUSES[status].label}`,
    ),
  );
  return h("div.legend", {}, links);
}
