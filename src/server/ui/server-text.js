// Everything that depends on the wording of the server's messages.
//
// The API reports holds, wait reasons and signals only as sentences. No other module may match a sentence, so that this
// is the only module to change when the API provides typed fields. An unknown sentence is displayed unchanged.

const ON_HOLD = /^put aside|until a worker/;
const COMMAND_KINDS = ["exec", "exec_to_files", "exec_as", "sleep"];

/** A filter that matches the buried jobs that a user put on hold or that are too large for every worker. */
export const ON_HOLD_FILTER = `held_by =~ "${ON_HOLD.source}"`;

/** The job fields that `isOnHold` reads. */
export const HOLD_FIELDS = "status,held_by";

/** @type {[RegExp, string | ((job: Job) => string)][]} */
const WAIT_REASONS = [
  [
    /^the pool takes no jobs of its queue and kind.*/,
    ({ kind, queue }) =>
      COMMAND_KINDS.includes(kind)
        ? `no worker serves queue ${queue}`
        : `no worker accepts jobs of kind ${kind} in queue ${queue}`,
  ],
  [/^the pool is inactive or of size 0$/, "the built-in workers are disabled"],
  [/^limit group (.+) is full \((\d+)\)$/, "concurrency limit $1 is reached ($2)"],
  [/^(all \d+ slots|the only slot) of the pool (are|is) busy$/, "$1 of the built-in workers $2 busy"],
  [
    /^(buried until a worker has what it needs|it is queued again once a worker has that)$/,
    "starts when a worker has enough resources",
  ],
  [/^no known worker has what it needs$/, "no worker has enough resources"],
  [/^put aside.*/, "on hold until you unhold it"],
  [/^its queue is paused$/, ({ queue }) => `queue ${queue} is paused`],
  [/^waits for (job \d+|earlier jobs of group .*)$/, "waiting for $1"],
  [/^nothing holds it.*/, "ready to run when a worker is available"],
];

/** Sentences that repeat what the job panel shows from typed fields. */
const REDUNDANT =
  /^(it was not run|it waits$|waits for job \d|its delay or back-off|its time has not come|its last attempt|the last line of)/;

/** @param {Job} job */
export function isOnHold(job) {
  return job.status === "buried" && Boolean(job.held_by?.some((reason) => ON_HOLD.test(reason)));
}

/**
 * Returns whether later jobs in the queue can start before this job.
 * @param {Job} job
 */
export function canBeOvertaken(job) {
  return job.held_by.some((reason) => /^limit group .* is full|no (known )?worker /.test(reason));
}

/**
 * Translates a wait reason into the UI's vocabulary.
 * @param {string} reason
 * @param {Job} job
 */
export function describeWaitReason(reason, job) {
  const [pattern, replacement] = WAIT_REASONS.find(([candidate]) => candidate.test(reason)) ?? [];
  if (!pattern || !replacement) return reason;
  return typeof replacement === "string" ? reason.replace(pattern, replacement) : replacement(job);
}

/**
 * Translates the response of the `why` route.
 * @param {string[]} reasons
 * @param {Job} job
 */
export function describeWhy(reasons, job) {
  return reasons.filter((reason) => !REDUNDANT.test(reason)).map((reason) => describeWaitReason(reason, job));
}

/**
 * Returns the signal number if the text is the server's report of a signal rather than the command's own output.
 * @param {string | null | undefined} text
 */
export function signalIn(text) {
  return /^ended by signal (\d+)/.exec(text ?? "")?.[1];
}
