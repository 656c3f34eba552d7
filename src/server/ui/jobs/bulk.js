// Sends bulk requests and reports their outcome.

import { ask, Refusal } from "../shared/api.js";
import { capitalize } from "../shared/controls.js";
import { count, digits, h, refreshSoon } from "../shared/dom.js";
import { batches, BRIEF_FIELDS, fetchJobs, idsOf, scanJobs } from "../shared/job-queries.js";
import { jobBadge } from "../shared/job-state.js";
import { jobName } from "../shared/job-text.js";
import { done } from "../shared/notice.js";
import { href } from "../shared/routes.js";

/** The most jobs that one action changes. The confirmation dialog states the actual number. */
const MAX_SELECTED_JOBS = 100_000;
/** A link with more IDs would be too long to share. */
const MAX_LINKED_JOBS = 200;
const MAX_LISTED_JOBS = 100;
const MAX_NAMED = 10;
const MAX_REPORTED_ERRORS = 3;

/** @typedef {{ id: number, code: string, message: string }} Rejection */
/**
 * @typedef {object} BulkResult
 * @property {number[]} changed
 * @property {Rejection[]} rejections
 * @property {number} [skipped] How many jobs were neither changed nor rejected, because their state had changed.
 */
/**
 * @typedef {object} BulkOptions
 * @property {JobState[]} [states] Skips the jobs whose state changed after the user saw them.
 * @property {boolean} [kill]
 * @property {boolean} [dry_run]
 * @property {string | number} [priority]
 * @property {string} [from_step]
 * @property {object} [set] The patch of an edit.
 */

/**
 * Reads the jobs that an action should change.
 * @param {Params} selection
 */
export async function selectJobs(selection) {
  return (await scanJobs({ ...selection, fields: BRIEF_FIELDS }, { maxJobs: MAX_SELECTED_JOBS })).jobs;
}

/**
 * @param {string} verb The API's name for the action.
 * @param {number[]} ids
 * @param {BulkOptions} [options]
 * @returns {Promise<BulkResult & { dependents: number[] }>} `dependents` are the other jobs that a cancel ends.
 */
export async function applyBulk(verb, ids, { states, ...fields } = {}) {
  /** @type {BulkResult} */
  const result = { changed: [], rejections: [] };
  /** @type {Set<number>} */
  const dependents = new Set();
  for (const batch of batches(ids)) {
    const response = await sendBulk(verb, batch, states?.join(), fields);
    for (const { id, changed, error } of response.results ?? []) {
      if (changed) result.changed.push(id);
      if (error) result.rejections.push({ id, ...error });
    }
    for (const id of response.dependents ?? []) dependents.add(id);
  }
  for (const id of ids) dependents.delete(id);
  const skipped = ids.length - result.changed.length - result.rejections.length;
  return { ...result, skipped, dependents: [...dependents] };
}

/**
 * Requeues jobs that may depend on each other. The server rejects a job whose dependency is in a later batch, or whose
 * dependents are still being canceled, so rejected jobs are sent again while that makes progress.
 * @param {number[]} ids
 * @param {JobState[]} states
 * @param {"retry" | "unhold"} verb
 * @returns {Promise<BulkResult>}
 */
export async function requeue(ids, states, verb = "retry") {
  const result = await applyBulk(
    verb,
    ids.toSorted((a, b) => a - b),
    { states },
  );
  if (result.changed.length === 0 || result.rejections.length === 0) return result;
  const rest = await requeue(
    result.rejections.map(({ id }) => id),
    states,
    verb,
  );
  const skipped = (result.skipped ?? 0) + (rest.skipped ?? 0);
  return { changed: [...result.changed, ...rest.changed], rejections: rest.rejections, skipped };
}

/**
 * Shows a notice for the changed jobs, and throws if the server rejected any job or changed none.
 * @param {BulkResult} result
 * @param {{ verb: string, outcome: string, undo?: () => Promise<string>, undoLabel?: string }} wording
 */
export function report({ changed, rejections, skipped = 0 }, { verb, outcome, undo, undoLabel }) {
  refreshSoon();
  if (changed.length > 0) {
    const link = changed.length <= MAX_LINKED_JOBS ? href("jobs", { ids: changed.join() }) : undefined;
    const rest = skipped > 0 ? ` Skipped ${count(skipped, "job")} that no longer needed the change.` : "";
    done(`${capitalize(describeIds(changed))} ${outcome}.${rest}`, { href: link, undo, undoLabel });
  }
  if (rejections.length > 0) throw new Error(`cannot ${verb} ${describeRejections(rejections)}`);
  if (changed.length === 0) throw new Error(`cannot ${verb}: no job needed the change; check the current state`);
}

/**
 * Describes the outcome of an undo, including any jobs that it could not change.
 * @param {string} verb In the past tense.
 * @param {BulkResult} result
 * @param {number} expected
 */
export function describeUndo(verb, { changed, rejections }, expected) {
  if (changed.length === expected) return `${verb} ${describeIds(changed)}.`;
  const cause =
    rejections.length > 0
      ? `Cannot change ${describeRejections(rejections)}`
      : "The rest changed state in the meantime.";
  return `${verb} only ${digits(changed.length)} of ${count(expected, "job")}. ${cause}`;
}

/**
 * Returns "job 17" or "3 jobs".
 * @param {Job[]} jobs
 */
export function describeJobs(jobs) {
  return describeIds(idsOf(jobs));
}

/**
 * Names the selected jobs and their queues in a confirmation dialog.
 * @param {Job[]} jobs
 */
export function describeSelection(jobs) {
  const queues = [...new Set(jobs.map((job) => job.queue))];
  const place = `${queues.length > 1 ? "queues" : "queue"} ${abbreviate(queues)}`;
  return h("p", {}, `Selected: ${jobs.length > 1 ? "jobs" : "job"} ${abbreviate(idsOf(jobs))}, in ${place}.`);
}

/**
 * Lists jobs in a confirmation dialog.
 * @param {string} title
 * @param {Job[]} jobs
 */
export function affectedJobs(title, jobs) {
  if (jobs.length === 0) return null;
  const items = jobs
    .slice(0, MAX_LISTED_JOBS)
    .map((job) => h("li", {}, h("span.dim", {}, String(job.id)), h("span.truncate", {}, jobName(job)), jobBadge(job)));
  const rest = jobs.length > MAX_LISTED_JOBS && h("li.dim", {}, `and ${digits(jobs.length - MAX_LISTED_JOBS)} more`);
  return [h("p", {}, title), h("ul.affected", { tabindex: "0", "aria-label": title }, items, rest)];
}

/**
 * @param {string} verb
 * @param {number[]} ids
 * @param {string | undefined} state
 * @param {object} fields
 * @returns {Promise<BulkResponse>}
 */
async function sendBulk(verb, ids, state, fields) {
  try {
    return await ask("/v1/jobs/bulk", "POST", { do: verb, select: { ids: ids.join(), state }, ...fields });
  } catch (error) {
    if (!(state && error instanceof Refusal && error.code === "invalid")) throw error;
    // During a rolling upgrade, the leader may know neither `state` nor the newer names of `kick`.
    const matching = idsOf(await fetchJobs(ids, "id", { state }));
    return matching.length > 0
      ? sendBulk(["retry", "unhold"].includes(verb) ? "kick" : verb, matching, undefined, fields)
      : {};
  }
}

/** @param {number[]} ids */
function describeIds(ids) {
  return ids.length === 1 ? `job ${ids[0]}` : count(ids.length, "job");
}

/** @param {(string | number)[]} names */
function abbreviate(names) {
  const rest = names.length > MAX_NAMED ? ` and ${digits(names.length - MAX_NAMED)} more` : "";
  return names.slice(0, MAX_NAMED).join(", ") + rest;
}

/** @param {Rejection[]} rejections */
function describeRejections(rejections) {
  if (rejections.length === 1) return `job ${rejections[0].id}: ${rejections[0].message}`;
  const examples = rejections.slice(0, MAX_REPORTED_ERRORS).map(({ id, message }) => `job ${id}: ${message}`);
  return `${count(rejections.length, "job")}, including ${examples.join("; ")}`;
}
