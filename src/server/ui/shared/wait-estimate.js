// Estimates when waiting jobs will start.
//
// The estimate divides the recent run time of a queue's jobs among the slots that the queue occupies now. Past throughput
// would be misleading, because it includes time during which the queue was paused or empty.

import { ask } from "./api.js";
import { QueryCache } from "./cache.js";
import { count, digits, duration } from "./dom.js";
import { latest } from "./health.js";
import { fetchPage } from "./job-queries.js";
import { sum } from "./job-state.js";
import { canBeOvertaken } from "./wait-reasons.js";

const SAMPLE_SIZE = 30;
const MIN_SAMPLE_SIZE = 3;
const MAX_QUEUES = 10;
const MAX_POSITION = 500;
const MIN_ESTIMATE_MS = 10_000;
const MAX_ESTIMATE_MS = 7 * 86_400_000;
const CACHE_MS = 4000;

/**
 * Returns the average time between two job starts, or `null` if it is unknown.
 * @param {JobSelection} selection The jobs of a queue or group.
 */
export async function startIntervalMs(selection) {
  const [finished, running] = await Promise.all([
    fetchPage({
      ...selection,
      state: "succeeded",
      order: "newest",
      limit: SAMPLE_SIZE,
      fields: "run_ms",
    }),
    fetchPage({ ...selection, status: "running", limit: 1000, fields: "id" }),
  ]);
  if (finished.jobs.length < MIN_SAMPLE_SIZE || running.jobs.length === 0) return null;
  const runTimes = finished.jobs.map((job) => job.run_ms ?? 0);
  return sum(runTimes) / runTimes.length / running.jobs.length;
}

/**
 * Formats an estimate. Returns an empty string if the estimate is unknown or too extreme to be useful.
 * @param {number | null | undefined} ms
 */
export function roughly(ms) {
  if (!ms || ms < MIN_ESTIMATE_MS || ms > MAX_ESTIMATE_MS) return "";
  const precision = ms < 60_000 ? 5000 : 60_000;
  return `about ${duration(Math.round(ms / precision) * precision)}`;
}

/**
 * Estimates how long it takes until the ready jobs of each queue have started.
 * @param {QueueList} list
 */
export async function estimateBacklogs({ paused, queues }) {
  const active = queues.filter((queue) => !paused && !queue.paused && queue.counts.queued && queue.counts.running);
  const estimates = await Promise.all(
    active.slice(0, MAX_QUEUES).map(async ({ name, counts }) => {
      const interval = await startIntervalMs({ queue: name });
      return /** @type {const} */ ([name, interval === null ? null : interval * Number(counts.queued)]);
    }),
  );
  return new Map(estimates);
}

/**
 * @typedef {object} Positions
 * @property {boolean} isFair In a fair queue, the order depends on the tenants' turns, so jobs have no position.
 * @property {Map<number, number>} jobsAhead
 * @property {boolean} isTruncated
 * @property {number | null} intervalMs
 */

/** Describes the positions of ready jobs in their queues. */
export class QueuePositions {
  /** @type {QueryCache<Map<string, Positions>>} */
  #cache = new QueryCache(CACHE_MS);
  /** @type {Map<string, Positions>} */
  #queues = new Map();

  /** @param {Job[]} jobs */
  async refresh(jobs) {
    // A token that sees only its own jobs cannot count the jobs of other users.
    const names = latest.isBarred
      ? []
      : [...new Set(jobs.filter(isReady).map((job) => job.queue))].slice(0, MAX_QUEUES);
    this.#queues = await this.#cache.get(names.join("\n"), () => loadQueues(names));
  }

  /** @param {Job} job */
  describe(job) {
    const queue = this.#queues.get(job.queue);
    if (!queue || !isReady(job)) return "";
    if (queue.isFair) return job.tenant ? `waiting for the turn of tenant ${job.tenant}` : "waiting for its turn";
    const ahead = queue.jobsAhead.get(job.id);
    if (ahead === undefined) return queue.isTruncated ? `more than ${digits(MAX_POSITION)} jobs ahead` : "";
    const estimate = roughly(queue.intervalMs && queue.intervalMs * (ahead + 1));
    return ahead === 0 ? "next in line" : `${count(ahead, "job")} ahead${estimate && `, starts in ${estimate}`}`;
  }
}

/** @param {Job} job */
function isReady(job) {
  return job.status === "queued" && job.wait_reasons.length === 0;
}

/** @param {string[]} names */
async function loadQueues(names) {
  /** @type {Pick<QueueList, "queues">} */
  const { queues } = names.length > 0 ? await ask("/v1/queues") : { queues: [] };
  const listed = queues.filter(({ name }) => names.includes(name));
  const positions = await Promise.all(listed.map(loadPositions));
  return new Map(listed.map(({ name }, index) => [name, positions[index]]));
}

/**
 * @param {Queue} queue
 * @returns {Promise<Positions>}
 */
async function loadPositions({ name: queue, fair }) {
  if (fair) return { isFair: true, jobsAhead: new Map(), isTruncated: false, intervalMs: null };
  const [{ jobs, next }, intervalMs] = await Promise.all([
    fetchPage({ queue, status: "queued", order: "priority", limit: MAX_POSITION, fields: "id,wait_reasons" }),
    startIntervalMs({ queue }),
  ]);
  const competing = jobs.filter((job) => !canBeOvertaken(job));
  return {
    isFair: false,
    jobsAhead: new Map(competing.map((job, index) => [job.id, index])),
    isTruncated: next !== null,
    intervalMs,
  };
}
