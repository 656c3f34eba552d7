// The Groups view: the progress of each recent batch of jobs.

import { QueryCache } from "./cache.js";
import { emptyState, pageHeader } from "./controls.js";
import { digits, firstCommand, h } from "./dom.js";
import { groupCard } from "./group-progress.js";
import { scanJobs } from "./job-queries.js";
import { statusOf, zeroCounts } from "./job-status.js";
import { render } from "./render.js";
import { HOLD_FIELDS } from "./server-text.js";
import { startIntervalMs } from "./wait-estimate.js";

/** The API has no list of groups, so the view derives the groups from the newest jobs. */
const SCAN_LIMITS = { maxJobs: 20_000, maxMs: 3000 };
const MAX_GROUPS = 50;
const MAX_ESTIMATES = 10;

/** @typedef {import("./group-progress.js").GroupSummary} GroupSummary */

/** @returns {View} */
export function groupsView() {
  const node = h("div.page");
  /** @type {QueryCache<Awaited<ReturnType<typeof loadGroups>>>} */
  const cache = new QueryCache();
  return {
    node,
    async refresh() {
      const { groups, cursor } = await cache.get("", loadGroups);
      const hint = [
        h("p", {}, "Submit related jobs in a group to track them as one batch:"),
        firstCommand("submit --group thumbnails --commands list.txt"),
      ];
      render(
        node,
        pageHeader("Groups"),
        groups.length === 0 && h("div.card", {}, emptyState("groups", "No recent groups", hint)),
        groups.slice(0, MAX_GROUPS).map(groupCard),
        groups.length > MAX_GROUPS &&
          h(
            "p.dim",
            {},
            `Showing ${MAX_GROUPS} of ${digits(groups.length)} groups. To find another group, search for group:NAME.`,
          ),
        cursor &&
          h("p.dim", {}, `These counts cover the jobs since job ${cursor}. Open a group to count all of its jobs.`),
      );
    },
  };
}

/** Returns the groups with unfinished jobs first, and otherwise the newest first. */
async function loadGroups() {
  const search = { filter: 'groups =~ "."', archived: true, order: "newest", fields: `groups,${HOLD_FIELDS}` };
  const { jobs, next } = await scanJobs(search, SCAN_LIMITS);
  /** @type {Map<string, GroupSummary>} */
  const byName = new Map();
  for (const job of jobs) {
    for (const name of job.groups) {
      const group = byName.get(name) ?? { name, counts: zeroCounts(), isPartial: next !== null };
      group.counts[statusOf(job)] += 1;
      byName.set(name, group);
    }
  }
  /** @type {(group: GroupSummary) => number} */
  const isActive = ({ counts }) => Number(counts.waiting + counts.running + counts["on-hold"] > 0);
  const groups = [...byName.values()].sort((a, b) => isActive(b) - isActive(a));
  const running = groups.filter((group) => group.counts.running > 0).slice(0, MAX_ESTIMATES);
  await Promise.all(
    running.map(async (group) => {
      group.intervalMs = await startIntervalMs({ group: group.name });
    }),
  );
  return { groups, cursor: next };
}
