// Maps the API's ten statuses to the six statuses that users see.

import { h } from "./dom.js";
import { icon } from "./icons.js";

/** Matches the jobs that are suspended without having failed. The server's queue counts also combine these. */
const ON_HOLD_FILTER = "suspended in (on_hold, unschedulable)";

/** @type {Record<Status, { label: string, apiStatuses: ApiStatus[], filter?: string }>} */
export const STATUSES = {
  waiting: { label: "waiting", apiStatuses: ["queued", "delayed", "blocked"] },
  running: { label: "running", apiStatuses: ["reserved", "running", "canceling"] },
  succeeded: { label: "succeeded", apiStatuses: ["success"] },
  failed: { label: "failed", apiStatuses: ["buried", "error"], filter: `not ${ON_HOLD_FILTER}` },
  "on-hold": { label: "on hold", apiStatuses: ["buried"], filter: ON_HOLD_FILTER },
  canceled: { label: "canceled", apiStatuses: ["canceled"] },
};

export const STATUS_NAMES = /** @type {Status[]} */ (Object.keys(STATUSES));

/**
 * @param {Job} job
 * @returns {Status}
 */
export function statusOf(job) {
  return job.suspended === "on_hold" || job.suspended === "unschedulable" ? "on-hold" : fromApiStatus(job.status);
}

/**
 * Converts an API status. `buried` converts to `failed`, because only the job itself reveals a hold.
 * @param {string} apiStatus
 */
export function fromApiStatus(apiStatus) {
  return STATUS_NAMES.find((name) => STATUSES[name].apiStatuses.some((status) => status === apiStatus)) ?? "waiting";
}

/**
 * Parses the `status` parameter of a URL. Returns `undefined` for other lists of API statuses, such as `delayed`.
 * @param {string | null} value
 */
export function parseStatus(value) {
  // `buried` alone selects both failed jobs and jobs on hold.
  if (value === "buried") return undefined;
  return STATUS_NAMES.find((name) => name === value || STATUSES[name].apiStatuses.join() === value);
}

/** @param {Job} job */
export const isWaiting = (job) => STATUSES.waiting.apiStatuses.includes(job.status);

/** @param {Job} job */
export const isRunning = (job) => STATUSES.running.apiStatuses.includes(job.status);

/** @param {Job} job */
export const isFinished = (job) => ["success", "error", "canceled"].includes(job.status);

/** @param {Job} job */
export function statusBadge(job) {
  if (job.missing) return h("span.badge.canceled", {}, "deleted");
  const status = statusOf(job);
  return h(`span.badge.${status}`, {}, icon(status), STATUSES[status].label);
}

/** @returns {StatusCounts} */
export function zeroCounts() {
  return { waiting: 0, running: 0, succeeded: 0, failed: 0, "on-hold": 0, canceled: 0 };
}

/** @param {Iterable<number>} values */
export function sum(values) {
  return [...values].reduce((total, value) => total + value, 0);
}
