// Finds the jobs that depend on other jobs. The API lists only a job's own dependencies, so this requires a search.

import { batches, BRIEF_FIELDS, idsOf, scanJobs } from "./job-queries.js";

export const DEPENDENCY_FIELDS = `${BRIEF_FIELDS},groups,ops,reasons`;

/** A delay or a hold takes precedence over `blocked` in the status of a job that waits for another job. */
export const DEPENDENT_STATUSES = "blocked,delayed,buried";

/** Keeps a filter within the server's length limit. */
const IDS_PER_FILTER = 200;

/** A job can depend on a later job of the same submission, which contains at most this many jobs. */
const MAX_SUBMISSION_SIZE = 10_000;

const GROUP_PREFIX = "group:";

/**
 * Returns the jobs that a job depends on, with the outcomes that it accepts.
 * @param {Job} job
 */
export function dependenciesOf(job) {
  return declaredDependencies(job).flatMap(([id, statuses]) =>
    typeof id === "number" ? [{ id, accepts: statuses.length > 0 ? statuses : ["success", "error"] }] : [],
  );
}

/**
 * Returns the names of the groups that a job depends on.
 * @param {Job} job
 */
export function awaitedGroups(job) {
  return declaredDependencies(job).flatMap(([target]) =>
    typeof target === "string" ? [target.slice(GROUP_PREFIX.length)] : [],
  );
}

/**
 * Returns whether the job finished only because one of its dependencies had an outcome that the job does not accept.
 * @param {Job} job
 */
export function endedByDependency(job) {
  if (job.status === "canceled") return job.reasons?.at(-1)?.source === "dependency";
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
  let frontier = jobs.filter((job) => job.status === "canceled" || job.status === "error");
  while (frontier.length > 0) {
    const dependents = await fetchDependents(idsOf(frontier), { status: "canceled,error", archived: true });
    frontier = dependents.filter((job) => endedByDependency(job) && !seen.has(job.id) && seen.add(job.id));
    found.push(...frontier);
  }
  return found;
}

/** The jobs that are waiting for other jobs, indexed by what they wait for. */
export class BlockedJobs {
  /** @type {Map<number | string, Job[]>} */
  #byTarget = new Map();

  /** @param {{ maxJobs?: number, maxMs?: number }} [limits] */
  static async load(limits) {
    const search = { status: DEPENDENT_STATUSES, filter: "status = blocked or ops.depends > 0" };
    return new BlockedJobs(await scanJobs({ ...search, fields: DEPENDENCY_FIELDS }, limits));
  }

  /** @param {JobPage} page */
  constructor({ jobs, next }) {
    this.jobs = jobs;
    this.isComplete = next === null;
    for (const job of jobs) {
      // `blocked_by` is empty while a job is delayed or on hold, although the job still has to wait afterward.
      const awaited = job.status === "blocked" ? job.blocked_by : dependenciesOf(job);
      for (const target of [...awaited.map(({ id }) => id), ...awaitedGroups(job)]) {
        if (!this.#byTarget.has(target)) this.#byTarget.set(target, []);
        this.#byTarget.get(target)?.push(job);
      }
    }
  }

  /**
   * Returns the jobs that cannot start until the given jobs finish, directly or indirectly.
   * @param {Job[]} roots
   */
  blockedBy(roots) {
    return traverse(roots, (job) => [
      ...this.#waitingFor(job.id),
      // A dependency on a group covers only the jobs that were submitted earlier.
      ...job.groups.flatMap((group) => this.#waitingFor(group)).filter((dependent) => dependent.id > job.id),
    ]);
  }

  /**
   * Predicts the effect of canceling the given jobs. A dependent that accepts a cancellation is released instead,
   * and a dependent that is on hold stays on hold.
   * @param {Job[]} roots
   */
  affectedByCancel(roots) {
    const canceled = traverse(roots, (job) =>
      this.#waitingFor(job.id).filter(
        (dependent) =>
          dependent.status !== "buried" &&
          dependenciesOf(dependent).some(({ id, accepts }) => id === job.id && !accepts.includes("canceled")),
      ),
    );
    const ended = new Set(idsOf([...roots, ...canceled]));
    const released = this.jobs.filter(
      (job) => !ended.has(job.id) && job.blocked_by.length > 0 && job.blocked_by.every(({ id }) => ended.has(id)),
    );
    return { canceled, released };
  }

  /** @param {number | string} target A job ID or a group name. */
  #waitingFor(target) {
    return this.#byTarget.get(target) ?? [];
  }
}

/** @param {Job} job */
function declaredDependencies(job) {
  return job.ops?.flatMap((op) => op.depends ?? []) ?? [];
}

/**
 * Returns the jobs that are reachable from the roots, excluding the roots.
 * @param {Job[]} roots
 * @param {(job: Job) => Job[]} successorsOf
 */
function traverse(roots, successorsOf) {
  const visited = new Map(roots.map((job) => [job.id, job]));
  const rootCount = visited.size;
  // Iterating over a map also visits the entries that are added during the iteration.
  for (const job of visited.values()) {
    for (const successor of successorsOf(job)) if (!visited.has(successor.id)) visited.set(successor.id, successor);
  }
  return [...visited.values()].slice(rootCount);
}
