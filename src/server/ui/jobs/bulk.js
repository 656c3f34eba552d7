// Sends bulk requests and reports their outcome.
//
// The server decides which jobs a selection covers, in a dry run. An action then names those jobs by ID, so that it
// cannot reach a job that began to match while the user was reading the dialog.

import { ask } from "../shared/api.js";
import { capitalize } from "../shared/controls.js";
import { count, digits, h, refreshSoon } from "../shared/dom.js";
import { batches, idsOf } from "../shared/job-queries.js";
import { jobBadge, sum } from "../shared/job-state.js";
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
/** A cancel takes all of its jobs in one request. */
const BULK_TIMEOUT_MS = 60_000;

/** Why the server skips matching jobs, by the field that counts them. */
const SKIP_REASONS = /** @type {const} */ ({
  skipped_replaced: "replaced",
  skipped_children: "failure received by the parent workflow",
  skipped_on_hold: "on hold",
  skipped_archived: "archived",
});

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
 * @property {Recheck} [recheck]
 * @property {boolean} [kill]
 * @property {boolean} [dry_run]
 * @property {string | number} [priority]
 * @property {string} [from_step]
 * @property {object} [set] The patch of an edit.
 */

/** @typedef {(ids: number[], fields?: object) => Promise<number[]>} Recheck Returns those of the jobs that a selection still covers. */

/**
 * Asks the server which jobs an action would change. `omissions` describes the other matching jobs.
 * @param {string} verb The API's name for the action.
 * @param {JobSelection} select
 * @param {object} [fields]
 */
export async function dryRun(verb, select, fields) {
  const responses = await sendBulk({ do: verb, select, dry_run: true, list_ids: true, ...fields });
  /** @type {(field: keyof typeof SKIP_REASONS | "would_refuse") => number} */
  const total = (field) => sum(responses.map((response) => response[field] ?? 0));

  const reasons = /** @type {(keyof typeof SKIP_REASONS)[]} */ (Object.keys(SKIP_REASONS));
  const omissions = reasons
    .filter((field) => total(field) > 0)
    .map((field) => `${count(total(field), "job")}: ${SKIP_REASONS[field]}`);
  const rejection = responses.find((response) => response.first_rejection)?.first_rejection;
  if (rejection) omissions.push(`${count(total("would_refuse"), "job")} that the cluster rejects: ${rejection}`);

  const ids = responses.flatMap((response) => response.ids ?? []);
  if (responses.at(-1)?.next || ids.length > MAX_SELECTED_JOBS)
    omissions.push(`all but the first ${count(MAX_SELECTED_JOBS, "job")}`);
  const rejectedIds = responses.flatMap((response) => response.rejected_ids ?? []);
  return { ids: ids.slice(0, MAX_SELECTED_JOBS), rejectedIds, omissions };
}

/**
 * @param {string} verb The API's name for the action.
 * @param {number[]} ids
 * @param {BulkOptions} [options]
 * @returns {Promise<BulkResult & { dependents: number[] }>} `dependents` are the other jobs that a cancel ends.
 */
export async function applyBulk(verb, ids, { states, recheck, ...fields } = {}) {
  /** @type {BulkResult} */
  const result = { changed: [], rejections: [] };
  /** @type {Set<number>} */
  const dependents = new Set();

  // The server can cancel waiters before the jobs that they wait for only if it knows all of them.
  for (const batch of batches(
    recheck ? await recheck(ids, fields) : ids,
    verb === "cancel" ? MAX_SELECTED_JOBS : undefined,
  )) {
    const responses = await sendBulk({ do: verb, select: { ids: batch.join(), state: states?.join() }, ...fields });
    for (const { id, changed, error } of responses.flatMap((response) => response.results ?? [])) {
      if (changed) result.changed.push(id);
      if (error) result.rejections.push({ id, ...error });
    }
    for (const id of responses.flatMap((response) => response.dependents ?? [])) dependents.add(id);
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
 * @param {Recheck} [recheck]
 * @returns {Promise<BulkResult>}
 */
export async function requeue(ids, states, verb = "retry", recheck = undefined) {
  const result = await applyBulk(
    verb,
    ids.toSorted((a, b) => a - b),
    { states, recheck },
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
 * Repeats a request until it has covered its selection, or listed enough jobs.
 * @param {object} request
 */
async function sendBulk(request) {
  /** @type {BulkResponse[]} */
  const responses = [];
  do {
    const body = { ...request, after: responses.at(-1)?.next ?? undefined };
    responses.push(await ask("/v1/jobs/bulk", "POST", body, { timeoutMs: BULK_TIMEOUT_MS }));
  } while (responses.at(-1)?.next && sum(responses.map(({ ids = [] }) => ids.length)) < MAX_SELECTED_JOBS);
  return responses;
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
