// Reads the server's groups of failures, and ranks them by how many jobs they block.

import { ask } from "./api.js";
import { awaitedGroups, BlockedJobs } from "./dependencies.js";
import { fetchJobs, fetchPage, idsOf } from "./job-queries.js";
import { span } from "./range.js";
import { queryString } from "./routes.js";

const BLOCKED_SCAN_LIMITS = { maxJobs: 10_000, maxMs: 2000 };
const MAX_AWAITED_GROUPS = 20;
const BLOCKER_FIELDS = "id,groups,exit_code,fail_reason";

/**
 * @typedef {object} RankedFailures
 * @property {(FailureGroup & { blocks: number, job: Job | undefined })[]} groups `job` is the group's example.
 * @property {string | null} after Failed jobs up to this ID were not examined.
 * @property {boolean} isBlockedCountExact
 */

/**
 * @param {URLSearchParams} query
 * @returns {Promise<RankedFailures>}
 */
export async function loadFailures(query) {
  const [since, until] = span(query).map((at) => at && Math.round(at));
  /** @type {{ groups: FailureGroup[], after: string | null }} */
  const { groups, after } = await ask(`/v1/failures?${queryString({ since, until })}`);
  if (groups.length === 0) return { groups: [], after, isBlockedCountExact: true };

  const [examples, blocked] = await Promise.all([
    fetchJobs(
      groups.map((group) => group.example),
      "id,name,ops",
    ),
    BlockedJobs.load(BLOCKED_SCAN_LIMITS),
  ]);
  const blockers = await fetchBuriedBlockers(blocked);
  const ranked = await Promise.all(
    groups.map(async (group) => ({
      ...group,
      blocks: blocked.blockedBy(await membersAmong(group, blockers)).length,
      job: examples.find((job) => job.id === group.example),
    })),
  );
  ranked.sort((a, b) => b.blocks - a.blocks || b.count - a.count);
  return { groups: ranked, after, isBlockedCountExact: blocked.isComplete };
}

/**
 * Returns the group's filter without its time range, which changes on every request for a relative range.
 * @param {FailureGroup} group
 */
export function causeFilter({ select }) {
  return select.filter.replace(/( and changed_at (>=|<) \d+)+$/, "");
}

/**
 * Reads the buried jobs that other jobs are waiting for, either by ID or through a group.
 * @param {BlockedJobs} blocked
 */
async function fetchBuriedBlockers({ jobs }) {
  const ids = jobs.flatMap((job) => job.blocked_by.filter(({ status }) => status === "buried").map(({ id }) => id));
  const groups = [...new Set(jobs.flatMap(awaitedGroups))].slice(0, MAX_AWAITED_GROUPS);
  const pages = await Promise.all(
    groups.map((group) => fetchPage({ group, status: "buried", limit: 1000, fields: BLOCKER_FIELDS })),
  );
  return [...(await fetchJobs([...new Set(ids)], BLOCKER_FIELDS)), ...pages.flatMap((page) => page.jobs)];
}

/**
 * Asks the server which of the jobs belong to the group, so that the UI does not repeat the grouping rule.
 * @param {FailureGroup} group
 * @param {Job[]} jobs
 */
function membersAmong(group, jobs) {
  const candidates = jobs.filter((job) => job.fail_reason === group.fail_reason && job.exit_code === group.exit_code);
  return fetchJobs([...new Set(idsOf(candidates))], BLOCKER_FIELDS, group.select);
}
