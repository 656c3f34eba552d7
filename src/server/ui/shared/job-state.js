// Displays the state that the server reports for a job.

import { h } from "./dom.js";
import { icon } from "./icons.js";

/** @type {JobState[]} */
export const STATES = ["waiting", "scheduled", "retrying", "running", "succeeded", "failed", "on_hold", "canceled"];

/**
 * The states of a job that will start without anyone's help.
 * @type {JobState[]}
 */
export const PENDING_STATES = ["waiting", "scheduled", "retrying"];

/** @param {JobState} state */
export const stateLabel = (state) => state.replace("_", " ");

/**
 * Returns the name of the state's icon, which is also the CSS class that sets the state's colors.
 * @param {JobState} state
 */
export const toneOf = (state) => (state === "on_hold" ? "on-hold" : state);

/** @param {Pick<Job, "state">} job */
export const isPending = (job) => PENDING_STATES.includes(job.state);

/** @param {Pick<Job, "state">} job */
export const isRunning = (job) => job.state === "running";

/**
 * The state does not reveal this, because a failed job either waits for a retry or has finished.
 * @param {Pick<Job, "status">} job
 */
export const isFinished = (job) => ["success", "error", "canceled"].includes(job.status);

/**
 * @param {JobState} state
 * @param {string} [label]
 */
export function stateBadge(state, label = stateLabel(state)) {
  return h(`span.badge.${toneOf(state)}`, {}, icon(toneOf(state)), label);
}

/** @param {Job} job */
export function jobBadge(job) {
  if (job.missing) return h("span.badge.canceled", {}, "deleted");
  // The state of such a job is `succeeded`, even if its workflow still runs or has failed.
  return continuationOf(job) ? h("span.badge.canceled", {}, "continued") : stateBadge(job.state);
}

/**
 * Returns the ID of the workflow's latest job, if this job has continued, or of the next job if the latest is deleted.
 * @param {Job} job
 * @returns {number | undefined}
 */
export function continuationOf(job) {
  return job.latest_continuation ?? job.continued_as;
}

/**
 * Adds up the counts of the queues.
 * @param {Queue[]} queues
 */
export function totalCounts(queues) {
  const totals = STATES.map((state) => [state, sum(queues.map((queue) => queue.states?.[state] ?? 0))]);
  return /** @type {StateCounts} */ (Object.fromEntries(totals));
}

/** @param {Iterable<number>} values */
export function sum(values) {
  return [...values].reduce((total, value) => total + value, 0);
}
