// Detects workers that have stopped sending heartbeats.

import { ask, now, number } from "./api.js";
import { duration } from "./dom.js";
import { latest } from "./health.js";
import { isRunning } from "./job-state.js";

/** How late a heartbeat may be. */
const GRACE_MS = 5000;
/** A worker that does not report its heartbeat interval is assumed to renew its registration this often per lifetime. */
const RENEWALS_PER_TTL = 3;

/**
 * Returns a text such as "unresponsive for 15 s", or an empty string if the worker is on time.
 * @param {RegisteredWorker} worker
 */
export function unresponsiveText(worker) {
  const silentMs = now() - worker.last_seen_at;
  const intervalMs = number(
    worker.metadata?.heartbeat_ms ?? (Number(worker.expires_in_ms) + silentMs) / RENEWALS_PER_TTL,
  );
  // A worker without a registration sends no heartbeats, so the cluster judges it by its leases.
  const isLate = worker.silent ?? (worker.type !== "pool" && silentMs > intervalMs + GRACE_MS);
  return isLate ? `unresponsive for ${duration(silentMs)}` : "";
}

/**
 * Returns a warning for each unresponsive worker, by worker ID, if any of the jobs is running.
 * @param {Job[]} jobs
 * @returns {Promise<Map<string | null, string>>}
 */
export async function fetchWorkerWarnings(jobs) {
  const workers = await fetchUnresponsiveWorkers(jobs);
  return new Map(workers.map((worker) => [worker.id, workerWarning(worker)]));
}

/** @param {RegisteredWorker} worker */
export function workerWarning(worker) {
  return `${worker.id} is ${unresponsiveText(worker)}`;
}

/**
 * Returns all unresponsive workers, if any of the jobs is running.
 * @param {Job[]} jobs
 * @returns {Promise<RegisteredWorker[]>}
 */
export async function fetchUnresponsiveWorkers(jobs) {
  if (latest.isBarred || !jobs.some(isRunning)) return [];
  // The warnings are supplementary, so a failed request must not hide the jobs.
  const { workers } = await /** @type {Promise<WorkerList>} */ (ask("/v1/workers")).catch(() => ({
    workers: [],
  }));
  return workers.filter(unresponsiveText);
}

/**
 * Returns the queues that an external worker declares. An older worker may list them in its metadata, among any values.
 * @param {RegisteredWorker} worker
 */
export function reportedQueues(worker) {
  const queues = worker.queues ?? worker.metadata?.queues;
  return Array.isArray(queues) ? queues.map(String) : [];
}
