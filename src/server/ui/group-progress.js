// The progress of a group of jobs.

import { selectJobs } from "./bulk.js";
import { button, joined } from "./controls.js";
import { count, digits, h } from "./dom.js";
import { icon } from "./icons.js";
import { ACTIONS, runAction } from "./job-actions.js";
import { withStatus } from "./job-queries.js";
import { sum } from "./job-status.js";
import { href } from "./routes.js";
import { statusBar, statusLegend } from "./status-bar.js";
import { roughly } from "./wait-estimate.js";

/**
 * @typedef {object} GroupSummary
 * @property {string} name
 * @property {StatusCounts} counts
 * @property {boolean} [isPartial] Whether the counts cover only some of the group's jobs.
 * @property {number | null} [intervalMs] The average time between two job starts.
 */

/** @param {GroupSummary} group */
export function groupCard({ name, counts, isPartial, intervalMs }) {
  const total = sum(Object.values(counts));
  const done = counts.succeeded + counts.failed + counts.canceled;
  const remaining = roughly(intervalMs && intervalMs * (counts.waiting + counts.running));
  const progress = isPartial ? `at least ${count(total, "job")}` : `${digits(done)} of ${count(total, "job")} done`;
  const context = h("p", {}, "Group ", h("b", {}, name));
  const retry = async () => runAction(ACTIONS.retry, await selectJobs(withStatus({ group: name }, "failed")), context);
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
        done < total && button("Cancel group", cancel, ACTIONS.cancel),
      ),
    ),
  );
}
