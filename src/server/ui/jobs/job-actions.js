// The actions that apply to one or more jobs. An action asks for confirmation unless it is harmless for a single job.

import { ask, now, plain } from "../shared/api.js";
import {
  affectedJobs,
  applyBulk,
  describeJobs,
  describeSelection,
  describeUndo,
  dryRun,
  report,
  requeue,
} from "./bulk.js";
import { cancelJobs } from "./cancel.js";
import { button } from "../shared/controls.js";
import { findEndedCallbacks, findEndedDependents } from "./dependencies.js";
import { confirm, count, date, form, h, refreshSoon, typed } from "../shared/dom.js";
import { BRIEF_FIELDS, fetchJobs, idsOf } from "../shared/job-queries.js";
import { isFinished, isPending, PENDING_STATES, stateLabel } from "../shared/job-state.js";
import { done } from "../shared/notice.js";
import { denial, guarded } from "../shared/permissions.js";
import { jobHref } from "../shared/routes.js";
import { checkRetry, chooseRestart, confirmRetry, findUndone } from "../job-panel/workflow-restart.js";

const HOUR_MS = 3_600_000;

/**
 * @typedef {object} JobAction
 * @property {string} label
 * @property {import("../shared/icons.js").IconName} icon
 * @property {"primary" | "danger"} [kind]
 * @property {string} verb The API's name for the action.
 * @property {JobState[]} [states] Narrows a selection. Without it, the server's default for the verb applies.
 * @property {() => object} [example] The fields for a dry run, which precedes the dialog that asks for them.
 * @property {(job: Job) => boolean} appliesTo Whether a job gets the action's button.
 * @property {(jobs: Job[], scope: Scope) => Promise<boolean>} run Resolves to whether the user confirmed.
 */

/**
 * Where an action's jobs come from. It is empty for the job of a panel.
 * @typedef {object} Scope
 * @property {Content} [context] Describes a selection in the dialog, and makes every action ask for confirmation.
 * @property {import("./bulk.js").Recheck} [recheck]
 * @property {Job[]} [undone] The selected workflows that reject a retry, because they have undone steps.
 */

/** @satisfies {Record<string, JobAction>} */
export const ACTIONS = {
  retry: {
    label: "Retry",
    icon: "retry",
    kind: "primary",
    verb: "retry",
    states: ["failed", "canceled"],
    appliesTo: (job) => ["failed", "canceled"].includes(job.state) && !job.replaced_by && !job.isReplaced,
    run: retry,
  },
  unhold: {
    label: "Unhold",
    icon: "play",
    kind: "primary",
    verb: "unhold",
    states: ["on_hold"],
    appliesTo: (job) => job.suspended === "on_hold",
    run: unhold,
  },
  retryNow: {
    label: "Retry now",
    icon: "retry",
    verb: "retry",
    states: ["retrying"],
    appliesTo: (job) => job.state === "retrying",
    run: retryNow,
  },
  start: {
    label: "Start now",
    icon: "play",
    verb: "retry",
    states: ["scheduled"],
    appliesTo: (job) => job.state === "scheduled",
    run: startNow,
  },
  reschedule: {
    label: "Reschedule",
    icon: "scheduled",
    verb: "edit",
    states: ["scheduled", "waiting"],
    example: () => ({ set: { run_at_ms: Math.round(now()) + HOUR_MS } }),
    appliesTo: (job) => job.state === "scheduled" || job.state === "waiting",
    run: reschedule,
  },
  hold: {
    label: "Hold",
    icon: "pause",
    verb: "hold",
    states: PENDING_STATES,
    appliesTo: (job) => isPending(job) || job.suspended === "failed",
    run: hold,
  },
  priority: {
    label: "Priority",
    icon: "priority",
    verb: "priority",
    states: PENDING_STATES,
    example: () => ({ priority: 0 }),
    appliesTo: isPending,
    run: changePriority,
  },
  archive: {
    label: "Archive",
    icon: "archive",
    verb: "archive",
    appliesTo: (job) => isFinished(job) && !job.archived,
    run: archive,
  },
  cancel: {
    label: "Cancel",
    icon: "close",
    kind: "danger",
    verb: "cancel",
    example: () => ({ kill: true }),
    appliesTo: (job) => !isFinished(job),
    run: cancelJobs,
  },
};

/** @type {JobAction[]} */
const ALL_ACTIONS = Object.values(ACTIONS);

/**
 * Runs an action on the jobs that the server selects. Resolves to whether the user confirmed.
 * @param {JobAction} action
 * @param {JobSelection} selection
 * @param {Content} [description] Describes the selection in the dialog.
 */
export async function runAction(action, selection, description) {
  const select = { ...selection, ...(action.states && { state: statesIn(action, selection).join() }) };
  const { ids, rejectedIds, omissions } = await dryRun(action.verb, select, action.example?.());
  const jobs = await fetchJobs(ids, BRIEF_FIELDS);
  const undone = action === ACTIONS.retry ? await findUndone(rejectedIds) : [];
  if (jobs.length + undone.length === 0) {
    refreshSoon();
    const cause = omissions.length > 0 ? `this skips ${omissions.join("; ")}` : "it applies to none of these jobs";
    throw new Error(`cannot ${action.label.toLowerCase()}: ${cause}`);
  }

  const skipped = omissions.map((omission) => h("p", {}, `This skips ${omission}.`));
  /** @type {import("./bulk.js").Recheck} */
  const recheck = async (confirmed, fields = action.example?.()) => {
    const current = await dryRun(action.verb, { ...select, among: confirmed.join() }, fields);
    // A job that is now rejected stays, so that the action reports why.
    return [...current.ids, ...current.rejectedIds].sort((a, b) => a - b);
  };
  return action.run(jobs, { context: (description || skipped.length > 0) && [description, skipped], recheck, undone });
}

/**
 * Returns a button that changes jobs. It is disabled if the token can change none of them.
 * @param {import("../shared/permissions.js").Target[]} targets The jobs, or what is known about them.
 * @param {Parameters<typeof button>} parameters
 */
export function changeButton(targets, ...parameters) {
  return guarded(button(...parameters), "changeJobs", targets.find(canChange) ?? targets[0]);
}

/**
 * Returns the buttons of a job's panel. Like an ID in the CLI, they also reach a job that a selection would skip.
 * @param {Job} job
 */
export function jobButtons(job) {
  return ALL_ACTIONS.filter((action) => action.appliesTo(job)).map((action) =>
    changeButton([job], action.label, () => action.run([job], {}), action),
  );
}

/**
 * Returns a button for each action that applies to at least one of the checked rows.
 * @param {Job[]} rows
 * @param {() => void} onConfirmed
 */
export function rowButtons(rows, onConfirmed) {
  return ALL_ACTIONS.map((action) => {
    /** @param {Job} job */
    const applies = (job) => action.appliesTo(job) && (action.states?.includes(job.state) ?? true);
    const jobs = rows.filter(applies);
    const run = async () => {
      const others = rows.filter((job) => !applies(job));
      const description = rows.length > 1 && [describeSelection(jobs), describeSkipped(action, others)];
      if (await runAction(action, { among: idsOf(jobs).join() }, description)) onConfirmed();
    };
    return jobs.length > 0 && changeButton(jobs, action.label, run, action);
  });
}

/**
 * Returns a button for each action that can apply to the jobs of a whole list.
 * @param {JobSelection} selection
 * @param {() => void} onConfirmed
 */
export function listButtons(selection, onConfirmed) {
  const description = () => h("p", {}, "The jobs that match this list's filters, on all pages");
  return ALL_ACTIONS.filter((action) => !action.states || statesIn(action, selection).length > 0).map((action) => {
    const run = async () => (await runAction(action, selection, description())) && onConfirmed();
    return changeButton([{ queue: selection.queue }], action.label, run, action);
  });
}

/** @param {Job} job */
export async function rerun(job) {
  /** @type {{ id: number }} */
  const { id } = await ask(`/v1/jobs/${job.id}/rerun`, "POST", {});
  // The rerun has been applied, so a failed lookup must not look like its failure.
  const callbacks = await findEndedCallbacks([job]).catch(() => []);
  const hint =
    callbacks.length > 0
      ? ` These callbacks of the same groups could not run, so retry them separately: ${idsOf(callbacks).join(", ")}.`
      : "";
  done(`Job ${job.id} resubmitted as job ${id}.${hint}`, { href: jobHref(id) });
  refreshSoon();
}

/**
 * @param {JobAction} action
 * @param {JobSelection} selection
 */
function statesIn({ states = [] }, { state }) {
  return states.filter((name) => !state || state.split(",").includes(name));
}

/**
 * @param {JobAction} action
 * @param {Job[]} jobs The checked rows to which the action does not apply.
 */
function describeSkipped(action, jobs) {
  const alike = Map.groupBy(jobs, (job) => {
    if (job.continued_as) return "continued, so select the workflow's latest job instead";
    if (job.replaced_by || job.isReplaced) return "replaced";
    return job.archived && action === ACTIONS.archive ? "already archived" : stateLabel(job.state);
  });
  return [...alike].map(([reason, { length }]) => h("p", {}, `This skips ${count(length, "job")}: ${reason}.`));
}

/** @param {import("../shared/permissions.js").Target} target */
function canChange(target) {
  return denial("changeJobs", target) === null;
}

/** @type {JobAction["run"]} */
async function retry(jobs, { context, recheck, undone = [] }) {
  const dependents = await findEndedDependents(jobs);
  const callbacks = await findEndedCallbacks([...jobs, ...dependents]);
  const check = await checkRetry([...jobs, ...undone]);

  // A selection covers the same jobs as in the CLI, unless the user asks for more.
  let added = context ? [] : dependents;
  let isConfirmed = !context && jobs.length + dependents.length + callbacks.length + check.failures.length === 1;
  const label = count(dependents.length, "dependent job");
  const offer = button(`Retry with ${label}`, () => {
    [added, isConfirmed] = [dependents, true];
    offer.closest("dialog")?.close();
  });

  if (!isConfirmed) {
    const about = [
      context,
      affectedJobs(`These dependent jobs could not run${context ? "" : ", and will also be retried"}:`, dependents),
      added.length < dependents.length && h("p", {}, offer),
      affectedJobs(
        "These callbacks of the same groups could not run. They might belong to other batches, so retry them separately:",
        callbacks,
      ),
    ];
    const question = `Retry ${describeJobs(jobs)}${added.length > 0 ? ` and ${label}` : ""}?`;
    const wording =
      jobs.length > 0
        ? { question, verb: `Retry ${describeJobs([...jobs, ...added])}` }
        : { question: `Restart ${describeJobs(undone)}?`, verb: "Close" };
    const answer = await confirmRetry({ ...wording, about }, check);
    if (Array.isArray(answer)) return chooseRestart(answer, recheck);
    if (!(answer || isConfirmed) || jobs.length === 0) return false;
  }

  const withAdded = recheck && (async () => [...(await recheck(idsOf(jobs))), ...idsOf(added)].sort((a, b) => a - b));
  const result = await requeue(idsOf([...jobs, ...added]), ["failed", "canceled"], "retry", withAdded);
  // A retry cannot be undone, but a hold stops the jobs that have not started yet.
  report(result, {
    verb: "retry",
    outcome: "queued for retry",
    undo: () => holdAgain(result.changed),
    undoLabel: "Hold",
  });
  return true;
}

/** @type {JobAction["run"]} */
async function unhold(jobs, { context, recheck }) {
  if (context && !(await confirmPlain("Unhold", jobs, context))) return false;
  const result = await requeue(idsOf(jobs), ["on_hold"], "unhold", recheck);
  report(result, { verb: "unhold", outcome: "no longer on hold", undo: () => holdAgain(result.changed) });
  return true;
}

/** @type {JobAction["run"]} */
async function retryNow(jobs, { context, recheck }) {
  const about = [context, h("p", {}, "The jobs skip the rest of their backoff delay.")];
  const question = `Retry ${describeJobs(jobs)} now?`;
  if (context && !(await confirm(question, "Retry now", null, { about }))) return false;
  report(await requeue(idsOf(jobs), ["retrying"], "retry", recheck), { verb: "retry", outcome: "queued for retry" });
  return true;
}

/** @type {JobAction["run"]} */
async function startNow(jobs, { context, recheck }) {
  const about = [context, h("p", {}, "This discards the scheduled start time, and cannot be undone.")];
  if (!(await confirm(`Start ${describeJobs(jobs)} now?`, "Start now", null, { about }))) return false;
  report(await requeue(idsOf(jobs), ["scheduled"], "retry", recheck), { verb: "start", outcome: "queued" });
  return true;
}

/** @type {JobAction["run"]} */
async function reschedule(jobs, { context, recheck }) {
  const previous = jobs[0].ready_at;
  const suggested = new Date(previous ?? now() + HOUR_MS);
  const value = new Date(suggested.getTime() - suggested.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  const field = { name: "start", label: "Start time", type: "datetime-local", value };
  /** @type {(ids: number[], at: number, options?: object) => ReturnType<typeof applyBulk>} */
  const moveTo = (ids, at, options) =>
    applyBulk("edit", ids, { set: { run_at_ms: at }, states: ["scheduled", "waiting"], ...options });
  /** @param {Record<string, string>} values */
  const save = async ({ start }) => {
    const at = Date.parse(start);
    if (Number.isNaN(at)) throw new Error("Enter a date and a time.");
    const result = await moveTo(idsOf(jobs), at, { recheck });
    const undo =
      previous !== null && jobs.every((job) => job.ready_at === previous)
        ? async () =>
            describeUndo("Restored the start time of", await moveTo(result.changed, previous), result.changed.length)
        : undefined;
    report(result, { verb: "reschedule", outcome: `rescheduled for ${date(at)}`, undo });
  };
  return Boolean(await form(`Reschedule ${describeJobs(jobs)}`, "Save", [field], save, { about: context }));
}

/** @type {JobAction["run"]} */
async function hold(jobs, { context, recheck }) {
  if (context && !(await confirmPlain("Hold", jobs, context))) return false;
  const result = await applyBulk("hold", idsOf(jobs), { recheck });
  // Unholding would start a failed job instead of restoring its failure.
  const isReversible = jobs.every(isPending);
  const undo = async () =>
    describeUndo("Restored", await requeue(result.changed, ["on_hold"], "unhold"), result.changed.length);
  report(result, { verb: "hold", outcome: "put on hold", undo: isReversible ? undo : undefined });
  return true;
}

/** @type {JobAction["run"]} */
async function changePriority(jobs, { context, recheck }) {
  const field = {
    name: "priority",
    label: "Priority: high, normal, low, or a number (lower numbers run first)",
    value: plain(jobs[0].priority),
  };
  async function undo() {
    const results = [];
    for (const priority of new Set(jobs.map((job) => job.priority))) {
      results.push(await applyBulk("priority", idsOf(jobs.filter((job) => job.priority === priority)), { priority }));
    }
    const rejections = results.flatMap((result) => result.rejections);
    const changed = results.flatMap((result) => result.changed);
    return describeUndo("Restored the priority of", { changed, rejections }, changed.length + rejections.length);
  }
  /** @param {Record<string, string>} values */
  const save = async ({ priority }) => {
    const result = await applyBulk("priority", idsOf(jobs), { priority: typed(priority), recheck });
    report(result, { verb: "change the priority of", outcome: "reprioritized", undo });
  };
  return Boolean(await form(`Change the priority of ${describeJobs(jobs)}`, "Save", [field], save, { about: context }));
}

/** @type {JobAction["run"]} */
async function archive(jobs, { context, recheck }) {
  if (context && !(await confirmPlain("Archive", jobs, context))) return false;
  report(await applyBulk("archive", idsOf(jobs), { recheck }), { verb: "archive", outcome: "archived" });
  return true;
}

/** @param {number[]} ids */
async function holdAgain(ids) {
  return describeUndo("Held", await applyBulk("hold", ids, { states: PENDING_STATES }), ids.length);
}

/**
 * @param {string} verb
 * @param {Job[]} jobs
 * @param {Content} [about]
 */
function confirmPlain(verb, jobs, about) {
  const label = `${verb} ${describeJobs(jobs)}`;
  return confirm(`${label}?`, label, null, { about });
}
