// Reads the server's groups of failures, and ranks them by how many jobs they block.

import { ask } from "./api.js";
import { awaitedGroups, BlockedJobs, dependenciesOf } from "./dependencies.js";
import { BRIEF_FIELDS, fetchJobs, fetchPage, idsOf } from "./job-queries.js";
import { statusOf } from "./job-status.js";
import { failureSummary } from "./job-text.js";
import { span } from "./range.js";
import { queryString } from "./routes.js";

const BLOCKED_SCAN_LIMITS = { maxJobs: 10_000, maxMs: 2000 };
const MAX_AWAITED_GROUPS = 20;
/** Keeps the filter for a group of older failures within the server's length limit. */
const MAX_OLDER_JOBS = 200;
const BLOCKER_FIELDS = `${BRIEF_FIELDS},groups,exit_code,error_line,changed_at`;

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
  if (groups.length === 0 && !after) return { groups: [], after, isBlockedCountExact: true };

  const blocked = await BlockedJobs.load(BLOCKED_SCAN_LIMITS);
  const blockers = (await fetchBuriedBlockers(blocked)).filter(
    (job) => statusOf(job) === "failed" && job.changed_at >= (since ?? 0) && job.changed_at < (until ?? Infinity),
  );
  const examined = blockers.filter((job) => job.id > Number(after));
  const reported = await Promise.all(
    groups.map(async (group) => ({
      ...group,
      select: { ...group.select, after },
      blocks: blocked.blockedBy(await membersAmong(group, examined)).length,
    })),
  );
  // The server groups only the newest failures, but an older failure that blocks other jobs must not disappear.
  const older = Map.groupBy(
    blockers.filter((job) => job.id <= Number(after)),
    (job) => failureSummary(job).replace(/\d+/g, "0"),
  );
  const omitted = [...older.values()].map((jobs) => ({
    ...groupOf(jobs.slice(0, MAX_OLDER_JOBS)),
    blocks: blocked.blockedBy(jobs.slice(0, MAX_OLDER_JOBS)).length,
  }));

  const ranked = [...reported, ...omitted.filter((group) => group.blocks > 0)].sort(
    (a, b) => b.blocks - a.blocks || b.count - a.count,
  );
  const examples = await fetchJobs(
    ranked.map((group) => group.example),
    "id,name,ops",
  );
  return {
    groups: ranked.map((group) => ({ ...group, job: examples.find((job) => job.id === group.example) })),
    after,
    isBlockedCountExact: blocked.isComplete,
  };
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
  const ids = jobs.flatMap((job) => dependenciesOf(job).map(({ id }) => id));
  const groups = [...new Set(jobs.flatMap(awaitedGroups))].slice(0, MAX_AWAITED_GROUPS);
  const pages = await Promise.all(
    groups.map((group) => fetchPage({ group, status: "buried", limit: 1000, fields: BLOCKER_FIELDS })),
  );
  const found = [
    ...(await fetchJobs([...new Set(ids)], BLOCKER_FIELDS, { status: "buried" })),
    ...pages.flatMap((page) => page.jobs),
  ];
  return [...new Map(found.map((job) => [job.id, job])).values()];
}

/**
 * Asks the server which of the jobs belong to the group, so that the UI does not repeat the grouping rule.
 * @param {FailureGroup} group
 * @param {Job[]} jobs
 */
function membersAmong(group, jobs) {
  const candidates = jobs.filter((job) => job.fail_reason === group.fail_reason && job.exit_code === group.exit_code);
  return fetchJobs(idsOf(candidates), BLOCKER_FIELDS, { status: group.select.status, filter: group.select.filter });
}

/**
 * Describes failed jobs in the format of the server's groups.
 * @param {Job[]} jobs
 * @returns {FailureGroup}
 */
function groupOf(jobs) {
  const [{ id, exit_code, fail_reason, error_line }] = jobs;
  return {
    exit_code,
    fail_reason,
    error_line,
    count: jobs.length,
    queues: [...new Set(jobs.map((job) => job.queue))],
    example: id,
    last_at: Math.max(...jobs.map((job) => job.changed_at)),
    select: { status: "buried", filter: `id in (${idsOf(jobs)})` },
  };
}
