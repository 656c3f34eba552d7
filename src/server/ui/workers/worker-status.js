// Detects workers that have stopped sending heartbeats.

import { ask, now, number } from "../shared/api.js";
import { count, duration } from "../shared/dom.js";
import { latest } from "../shared/health.js";
import { isRunning } from "../shared/job-state.js";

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
  const workers = (await fetchWorkers(jobs)).filter(unresponsiveText);
  return new Map(workers.map((worker) => [worker.id, workerWarning(worker)]));
}

/** @param {RegisteredWorker} worker */
export function workerWarning(worker) {
  const lateness = unresponsiveText(worker);
  if (lateness || !worker.abandoned_jobs) return `${worker.id} is ${lateness}`;
  return `An earlier process of ${worker.id} is silent and holds ${count(worker.abandoned_jobs.length, "job")}`;
}

/**
 * Returns the job's worker if the process that holds the job is unresponsive.
 * @param {Job} job
 */
export async function fetchLateWorker(job) {
  const worker = (await fetchWorkers([job])).find(({ id }) => id === job.worker);
  return worker && (unresponsiveText(worker) || worker.abandoned_jobs?.includes(job.id)) ? worker : undefined;
}

/**
 * Returns all workers, if any of the jobs is running.
 * @param {Job[]} jobs
 * @returns {Promise<RegisteredWorker[]>}
 */
async function fetchWorkers(jobs) {
  if (latest.isBarred || !jobs.some(isRunning)) return [];
  // The warnings are supplementary, so a failed request must not hide the jobs.
  const { workers } = await /** @type {Promise<WorkerList>} */ (ask("/v1/workers")).catch(() => ({
    workers: [],
  }));
  return workers;
}

/**
 * Returns the queues that an external worker declares. The autoscaler lists them only in its metadata.
 * @param {RegisteredWorker} worker
 */
export function reportedQueues(worker) {
  const queues = worker.queues ?? worker.metadata?.queues;
  return Array.isArray(queues) ? queues.map(String) : [];
}
