// The progress of a group of jobs.

import { ask, Refusal } from "./api.js";
import { selectJobs } from "./bulk.js";
import { button, joined } from "./controls.js";
import { count, digits, h } from "./dom.js";
import { icon } from "./icons.js";
import { ACTIONS, runAction } from "./job-actions.js";
import { countJobs } from "./job-counts.js";
import { withStatus } from "./job-queries.js";
import { sum } from "./job-status.js";
import { href } from "./routes.js";
import { statusBar, statusLegend } from "./status-bar.js";
import { roughly } from "./wait-estimate.js";

/** A group's progress is only useful if its counts are complete, so its scans get more time than other counts. */
const SCAN_MS = 8000;

/**
 * @typedef {object} GroupSummary
 * @property {string} name
 * @property {StatusCounts} counts
 * @property {boolean} [isPartial] Whether the counts cover only some of the group's jobs.
 * @property {number | null} [remainingMs]
 */

/**
 * Reads a group's counters. Counts the jobs instead if the token cannot read the counters, if the cluster is being
 * upgraded, or if the group has no counters.
 * @param {string} name
 * @returns {Promise<GroupSummary>}
 */
export async function loadGroup(name) {
  try {
    return summarizeGroup(await ask(`/v1/groups/${encodeURIComponent(name)}`));
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    const { counts, partial } = await countJobs({ group: name, archived: "true" }, SCAN_MS);
    return { name, counts, isPartial: partial.size > 0 };
  }
}

/**
 * @param {Group} group
 * @returns {GroupSummary}
 */
export function summarizeGroup({ name, counts: { on_hold: onHold, ...counts }, eta_ms: remainingMs }) {
  return { name, counts: { ...counts, "on-hold": onHold }, remainingMs };
}

/** @param {GroupSummary} group */
export function groupCard({ name, counts, isPartial, remainingMs }) {
  const total = sum(Object.values(counts));
  const done = counts.succeeded + counts.failed + counts.canceled;
  const remaining = roughly(remainingMs);
  const progress = isPartial ? `at least ${count(total, "job")}` : `${digits(done)} of ${count(total, "job")} done`;
  const context = h("p", {}, "Group ", h("b", {}, name));
  const retry = async () => runAction(ACTIONS.retry, await selectJobs(withStatus({ group: name }, "failed")), context);
  const unhold = async () => runAction(ACTIONS.unhold, await selectJobs(withStatus({ group: name }, "on-hold")));
  const cancel = async () =>
    runAction(
      ACTIONS.cancel,
      await selectJobs({ group: name, status: "queued,delayed,blocked,buried,reserved,running" }),
      context,
    );
  return h(
    "section.card.group",
    { "aria-label": `Group ${name}`, "data-key": name },
    h(
      "header",
      {},
      h("h2.truncate", {}, icon("groups"), h("a", { href: href("jobs", { group: name }) }, name)),
      h("span.dim", {}, joined([progress, remaining && `${remaining} left`])),
      total > 0 && !isPartial && h("b.percent", {}, `${Math.floor((100 * done) / total)}%`),
    ),
    statusBar(counts),
    h(
      "footer",
      {},
      statusLegend(counts, (status) => href("jobs", { group: name, status })),
      h(
        "div.actions",
        {},
        counts.failed > 0 && button("Retry failed", retry, { icon: "retry" }),
        counts["on-hold"] > 0 && button("Unhold all", unhold, { icon: "play" }),
        done < total && button("Cancel group", cancel, ACTIONS.cancel),
      ),
    ),
  );
}
