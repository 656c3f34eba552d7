// Describes the server's typed wait reasons. A reason without an entry here is shown with the server's message.

import { coming, count } from "./dom.js";
import { isCommand } from "./job-text.js";

/** While a job waits for one of these reasons, later jobs in its queue can start. */
const OVERTAKEN_CODES = ["limit_full", "rate_limited", "no_worker", "no_fitting_worker", "worker_paused"];

/** The `source` of the reason that the server records when a group's failure limit puts a job on hold. */
export const MAX_FAILS_SOURCE = "max_fails";

/**
 * @param {WaitReason} reason
 * @param {Job} job
 * @returns {Content}
 */
export function describeWaitReason(reason, job) {
  switch (reason.code) {
    case "no_worker":
      return isCommand(job.kind)
        ? `no worker serves queue ${job.queue}`
        : `no worker accepts jobs of kind ${job.kind} in queue ${job.queue}`;
    case "pool_inactive":
      return "the built-in pool is disabled";
    case "queue_paused":
      return `queue ${job.queue} is paused`;
    case "unschedulable":
      return "starts when a worker has enough resources";
    case "on_hold":
      return job.max_fails && job.reasons?.at(-1)?.source === MAX_FAILS_SOURCE
        ? `on hold because its group reached the limit of ${count(job.max_fails, "failure")}`
        : "on hold until you unhold it";
    case "rate_limited":
      return reason.until ? [`${reason.message}; the next job can start `, coming(reason.until)] : reason.message;
    case "sleep":
      return reason.until ? [`${reason.message}; ends `, coming(reason.until)] : reason.message;
    case "signal":
      return reason.until ? [`${reason.message}; times out `, coming(reason.until)] : reason.message;
    default:
      return reason.message;
  }
}

/**
 * Returns whether later jobs in the queue can start before this job.
 * @param {Job} job
 */
export function canBeOvertaken(job) {
  return job.wait_reasons.some(({ code }) => OVERTAKEN_CODES.includes(code));
}
