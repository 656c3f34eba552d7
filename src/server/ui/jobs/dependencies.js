// Finds the jobs that depend on any of many jobs, for which a graph per job would take too many requests.

import { batches, BRIEF_FIELDS, fetchJobs, idsOf, scanJobs } from "../shared/job-queries.js";

/** The fields that `endedByDependency` needs. */
export const DEPENDENCY_FIELDS = `${BRIEF_FIELDS},reasons`;

/** Keeps a filter within the server's length limit. */
const IDS_PER_FILTER = 200;

/** A job can depend on a later job of the same submission, which contains at most this many jobs. */
const MAX_SUBMISSION_SIZE = 10_000;

/**
 * Returns whether the job finished only because one of its dependencies had an outcome that the job does not accept.
 * @param {Job} job
 */
export function endedByDependency(job) {
  if (job.state === "canceled") return job.reasons?.at(-1)?.source === "dependency";
  return job.status === "error" && job.fail_reason === "dependency";
}

/**
 * Reads the direct dependents of the jobs.
 * @param {number[]} ids
 * @param {Params} params Narrows the search.
 * @param {{ maxJobs?: number, maxMs?: number }} [limits]
 */
export async function fetchDependents(ids, params, limits) {
  const dependents = [];
  for (const batch of batches(ids, IDS_PER_FILTER)) {
    const after = Math.max(0, Math.min(...batch) - MAX_SUBMISSION_SIZE);
    const search = { after, ...params, filter: `ops.depends in (${batch})`, fields: DEPENDENCY_FIELDS };
    dependents.push(...(await scanJobs(search, limits)).jobs);
  }
  return dependents;
}

/**
 * Finds the jobs that were canceled or failed as a consequence of these jobs, directly or indirectly.
 * @param {Job[]} jobs
 */
export async function findEndedDependents(jobs) {
  const seen = new Set(idsOf(jobs));
  const found = [];
  let frontier = jobs.filter(hasEndedUnsuccessfully);
  while (frontier.length > 0) {
    const dependents = await fetchDependents(idsOf(frontier), {
      status: "canceled,error",
      members: "current",
      archived: true,
    });
    frontier = dependents.filter((job) => endedByDependency(job) && !seen.has(job.id) && seen.add(job.id));
    found.push(...frontier);
  }
  return found;
}

/**
 * Finds the later jobs that could not run because of these jobs' groups. They might have waited for another batch.
 * @param {Job[]} jobs
 */
export async function findEndedCallbacks(jobs) {
  const members = (await fetchJobs(idsOf(jobs.filter(hasEndedUnsuccessfully)), "id,groups")).filter(
    ({ groups }) => groups.length > 0,
  );
  if (members.length === 0) return [];

  // One scan finds the callbacks of any number of groups, which would not fit into a filter.
  const { jobs: callbacks } = await scanJobs({
    after: members.reduce((oldest, { id }) => Math.min(oldest, id), Infinity),
    status: "canceled,error",
    members: "current",
    archived: true,
    filter: 'ops.depends =~ "^group:"',
    fields: `${DEPENDENCY_FIELDS},ops`,
  });

  const known = new Set(idsOf(jobs));
  const targets = new Set(members.flatMap(({ groups }) => groups.map((group) => `group:${group}`)));
  /** @param {Op} op */
  const waitsForGroup = ({ depends = [] }) => depends.some(([target]) => targets.has(String(target)));
  return callbacks.filter((job) => endedByDependency(job) && !known.has(job.id) && job.ops.some(waitsForGroup));
}

/** @param {Job} job */
function hasEndedUnsuccessfully(job) {
  return job.status === "canceled" || job.status === "error";
}
