// Counts jobs by status. The server counts only unfinished jobs per queue, so every other count requires a scan.

import { ask } from "./api.js";
import { latest } from "./health.js";
import { BRIEF_FIELDS, fetchPage, scanJobs, withStatus } from "./job-queries.js";
import { fromApiStatus, statusOf, sum, zeroCounts } from "./job-status.js";

const UNFINISHED = "queued,delayed,blocked,reserved,running,canceling,buried";

/** Separate scans prevent a large number of successful jobs from hiding the few jobs with another status. */
const FINISHED_SCANS = ["success", "error,canceled"];

const MAX_FAILED_JOBS = 5000;

/**
 * @typedef {object} JobCounts
 * @property {StatusCounts} counts
 * @property {Set<Status>} partial The statuses for which the scan timed out, so that the count is a lower bound.
 */

/**
 * @param {JobSelection} selection A selection without a status.
 * @param {number} maxMs The time limit for each scan.
 * @returns {Promise<JobCounts>}
 */
export async function countJobs(selection, maxMs) {
  /** @type {JobCounts} */
  const result = { counts: zeroCounts(), partial: new Set() };
  if (selection.ids) {
    for (const job of (await scanJobs({ ...selection, fields: BRIEF_FIELDS })).jobs) result.counts[statusOf(job)] += 1;
    return result;
  }
  const finished = FINISHED_SCANS.map((status) => addScan(result, { ...selection, status }, maxMs));
  await Promise.all([addUnfinished(result, selection, maxMs), ...finished]);
  return result;
}

/**
 * Sums the unfinished jobs of the queues.
 * @param {Queue[]} queues
 */
export function unfinishedCounts(queues) {
  const counts = zeroCounts();
  for (const queue of queues) {
    for (const [status, amount] of Object.entries(queue.counts)) counts[fromApiStatus(status)] += amount;
    counts.failed -= queue.aside ?? 0;
    counts["on-hold"] += queue.aside ?? 0;
  }
  return counts;
}

/**
 * Counts the unarchived jobs that finished as `error`, by queue. The server's `totals.error` is unsuitable, because it
 * includes failed jobs that were later canceled or deleted, which the list of failed jobs does not show.
 * @param {Queue[]} queues
 */
export async function countFinishedFailures(queues) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  if (!queues.some((queue) => queue.totals.error > 0)) return counts;
  const { jobs, next } = await scanJobs(
    { status: "error", fields: "queue" },
    { maxJobs: MAX_FAILED_JOBS, maxMs: 2000 },
  );
  // With too many failures to count, the server's totals are the better approximation.
  if (next) return new Map(queues.map((queue) => [queue.name, queue.totals.error]));
  for (const { queue } of jobs) counts.set(queue, (counts.get(queue) ?? 0) + 1);
  return counts;
}

/**
 * Returns the counts for the status bar of one or more queues.
 * @param {Queue[]} queues
 * @param {Map<string, number>} finishedFailures
 */
export function queueCounts(queues, finishedFailures) {
  const counts = unfinishedCounts(queues);
  counts.succeeded = sum(queues.map((queue) => queue.totals.success));
  counts.failed += sum(queues.map((queue) => finishedFailures.get(queue.name) ?? 0));
  return counts;
}

/**
 * @param {JobCounts} result
 * @param {JobSelection} selection
 * @param {number} maxMs
 */
async function addUnfinished(result, selection, maxMs) {
  const selectsWholeQueues = Object.keys(selection).every((name) => name === "queue" || name === "archived");
  // A token that can read only its own jobs has no access to the queue counts.
  const list =
    selectsWholeQueues && !latest.isBarred
      ? await /** @type {Promise<QueueList>} */ (ask("/v1/queues")).catch(() => null)
      : null;
  if (list) {
    const counts = unfinishedCounts(list.queues.filter((queue) => !selection.queue || queue.name === selection.queue));
    for (const status of /** @type {const} */ (["waiting", "running", "failed", "on-hold"]))
      result.counts[status] += counts[status];
    return;
  }
  /** @type {JobCounts} */
  const held = { counts: zeroCounts(), partial: new Set() };
  await Promise.all([
    addScan(result, { ...selection, status: UNFINISHED }, maxMs),
    addScan(held, withStatus(selection, "on-hold"), maxMs),
  ]);
  // Both scans count buried jobs as failed.
  result.counts["on-hold"] = held.counts.failed;
  result.counts.failed = Math.max(0, result.counts.failed - held.counts.failed);
  if (held.partial.size > 0) result.partial.add("on-hold");
}

/**
 * @param {JobCounts} result
 * @param {JobSelection} selection
 * @param {number} maxMs
 */
async function addScan(result, selection, maxMs) {
  const deadline = Date.now() + maxMs;
  /** @type {string | null} */
  let after = null;
  do {
    const page = await fetchPage({ ...selection, similar: 1, fields: "status", after });
    for (const job of page.jobs) result.counts[fromApiStatus(job.status)] += job.similar;
    after = page.next;
  } while (after && Date.now() < deadline);
  if (after) for (const status of selection.status.split(",")) result.partial.add(fromApiStatus(status));
}
