// Shows how the jobs of a cluster, queue or group are divided among the states.

import { capitalize } from "./controls.js";
import { digits, h } from "./dom.js";
import { icon } from "./icons.js";
import { stateLabel, toneOf } from "./job-state.js";
import { styled } from "./render.js";

/**
 * Finished work comes first, so that the bar also reads as a progress bar.
 * @type {JobState[]}
 */
const ORDER = ["succeeded", "failed", "canceled", "running", "retrying", "on_hold", "waiting", "scheduled"];

/** @param {Partial<StateCounts>} counts */
export function stateBar(counts) {
  const present = nonzero(counts);
  const labels = present.map(([state, amount]) => `${digits(amount)} ${stateLabel(state)}`);
  const segments = present.map(([state, amount], index) =>
    styled(h(`span.${toneOf(state)}`, { "data-key": state, title: labels[index] }), { "flex-grow": amount }),
  );
  return h("div.status-bar", { role: "img", "aria-label": labels.join(", ") || "No jobs" }, segments);
}

/**
 * Returns the bar of a queue. It omits succeeded and canceled jobs, which would fill the bar of an established queue.
 * @param {StateCounts} counts
 */
export function workloadBar(counts) {
  return stateBar({ ...counts, succeeded: 0, canceled: 0 });
}

/**
 * Returns the nonzero counts as links to the jobs.
 * @param {Partial<StateCounts>} counts
 * @param {(state: JobState) => string} hrefOf
 */
export function stateLegend(counts, hrefOf) {
  const links = nonzero(counts).map(([state, amount]) =>
    h(
      `a.${toneOf(state)}`,
      { href: hrefOf(state), "data-key": state },
      h("b", {}, digits(amount)),
      ` ${stateLabel(state)}`,
    ),
  );
  return h("div.legend", {}, links);
}

/**
 * @param {JobState} state
 * @param {number} amount
 * @param {string} url
 * @param {string} [note]
 */
export function stateTile(state, amount, url, note) {
  return h(
    `a.tile.${toneOf(state)}${amount === 0 ? ".zero" : ""}`,
    { href: url },
    h("span.label", {}, icon(toneOf(state)), capitalize(stateLabel(state))),
    " ",
    h(amount < 1e6 ? "b" : "b.long", {}, digits(amount)),
    " ",
    note && h("span.dim.truncate", { title: note }, note),
  );
}

/** @param {Partial<StateCounts>} counts */
function nonzero(counts) {
  return ORDER.map((state) => /** @type {const} */ ([state, counts[state] ?? 0])).filter(([, amount]) => amount > 0);
}
