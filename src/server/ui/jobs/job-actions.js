// The actions that apply to one or more jobs. An action asks for confirmation unless it is harmless for a single job.

import { ask, now, plain } from "../shared/api.js";
import { affectedJobs, applyBulk, describeJobs, describeSelection, describeUndo, report, requeue } from "./bulk.js";
import { cancelJobs } from "./cancel.js";
import { button } from "../shared/controls.js";
import { findEndedCallbacks, findEndedDependents } from "./dependencies.js";
import { confirm, count, date, form, h, refreshSoon, typed } from "../shared/dom.js";
import { idsOf, readEach } from "../shared/job-queries.js";
import { isFinished, isPending, PENDING_STATES, stateLabel } from "../shared/job-state.js";
import { done } from "../shared/notice.js";
import { denial, guarded } from "../shared/permissions.js";
import { jobHref } from "../shared/routes.js";
import { checkRetry, chooseRestart, confirmRetry } from "../job-panel/workflow-restart.js";

const HOUR_MS = 3_600_000;

/**
 * @typedef {object} JobAction
 * @property {string} label
 * @property {import("../shared/icons.js").IconName} icon
 * @property {"primary" | "danger"} [kind]
 * @property {(job: Job) => boolean} appliesTo
 * @property {(jobs: Job[], context?: Content) => Promise<boolean>} run Resolves to whether the user confirmed. A
 *   selection has a `context`, which describes it in the dialog.
 */

/** @satisfies {Record<string, JobAction>} */
export const ACTIONS = {
  retry: {
    label: "Retry",
    icon: "retry",
    kind: "primary",
    appliesTo: (job) => ["failed", "canceled"].includes(job.state) && !job.replaced_by,
    run: retry,
  },
  unhold: {
    label: "Unhold",
    icon: "play",
    kind: "primary",
    appliesTo: (job) => job.suspended === "on_hold",
    run: unhold,
  },
  retryNow: { label: "Retry now", icon: "retry", appliesTo: (job) => job.state === "retrying", run: retryNow },
  start: { label: "Start now", icon: "play", appliesTo: (job) => job.state === "scheduled", run: startNow },
  reschedule: {
    label: "Reschedule",
    icon: "scheduled",
    appliesTo: (job) => job.state === "scheduled" || job.state === "waiting",
    run: reschedule,
  },
  hold: {
    label: "Hold",
    icon: "pause",
    appliesTo: (job) => isPending(job) || job.suspended === "failed",
    run: hold,
  },
  priority: { label: "Priority", icon: "priority", appliesTo: isPending, run: changePriority },
  archive: { label: "Archive", icon: "archive", appliesTo: (job) => isFinished(job) && !job.archived, run: archive },
  cancel: { label: "Cancel", icon: "close", kind: "danger", appliesTo: (job) => !isFinished(job), run: cancelJobs },
};

/**
 * Runs an action on the jobs that it applies to and that the token can change. The dialog counts the other jobs.
 * @param {JobAction} action
 * @param {Job[]} jobs
 * @param {Content} [context] Describes the selection in the dialog.
 */
export async function runAction(action, jobs, context) {
  const applicable = jobs.filter(action.appliesTo);
  const targets = applicable.filter(canChange);
  if (targets.length > 0) {
    const about = jobs.length > 1 ? [context ?? describeSelection(targets), describeSkipped(action, jobs)] : context;
    return action.run(targets, about);
  }
  refreshSoon();
  const reason = applicable.length > 0 && denial("changeJobs", applicable[0]);
  throw new Error(reason || `cannot ${action.label.toLowerCase()}: no matching jobs remain`);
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
 * Returns a button for each action that applies to at least one of the jobs.
 * @param {Job[]} jobs
 * @param {() => void} [onConfirmed]
 */
export function actionButtons(jobs, onConfirmed) {
  /** @type {JobAction[]} */
  const actions = Object.values(ACTIONS);
  return actions
    .filter((action) => jobs.some(action.appliesTo))
    .map((action) => {
      const run = async () => (await runAction(action, jobs)) && onConfirmed?.();
      return changeButton(jobs.filter(action.appliesTo), action.label, run, action);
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
 * @param {Job[]} jobs
 */
function describeSkipped(action, jobs) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const job of jobs) {
    const reason = skipReason(action, job);
    if (reason) counts.set(reason, (counts.get(reason) ?? 0) + 1);
  }
  return [...counts].map(([reason, amount]) => h("p", {}, `This skips ${count(amount, "job")}: ${reason}.`));
}

/**
 * @param {JobAction} action
 * @param {Job} job
 */
function skipReason(action, job) {
  if (action.appliesTo(job)) return canChange(job) ? null : "not permitted for your token";
  if (job.continued_as) return "continued, so select the workflow's latest job instead";
  if (job.replaced_by) return "replaced";
  return job.archived && action === ACTIONS.archive ? "already archived" : stateLabel(job.state);
}

/** @param {import("../shared/permissions.js").Target} target */
function canChange(target) {
  return denial("changeJobs", target) === null;
}

/** @type {JobAction["run"]} */
async function retry(selected, context) {
  const isSelection = Boolean(context);
  const skipped = isSelection ? await findReceivedFailures(selected) : [];
  const skippedIds = new Set(idsOf(skipped));
  const jobs = selected.filter((job) => !skippedIds.has(job.id));
  if (jobs.length === 0) {
    throw new Error(
      "cannot retry: parent workflows have received these failures; retry the parents, or each job alone",
    );
  }

  const dependents = await findEndedDependents(jobs);
  const all = [...jobs, ...dependents];
  const callbacks = await findEndedCallbacks(all);
  const question = `Retry ${describeJobs(jobs)}${dependents.length > 0 ? ` and ${count(dependents.length, "dependent job")}` : ""}?`;
  const about = [
    context,
    affectedJobs("These dependent jobs could not run, and will also be retried:", dependents),
    affectedJobs(
      "These callbacks of the same groups could not run. They might belong to other batches, so retry them separately:",
      callbacks,
    ),
    affectedJobs("These jobs are skipped, because their parents have received their failures:", skipped),
  ];

  const check = await checkRetry(jobs);
  if (all.length + callbacks.length > 1 || isSelection || check.failures.length > 0) {
    const answer = await confirmRetry({ question, verb: `Retry ${describeJobs(all)}`, about }, check);
    if (Array.isArray(answer)) return chooseRestart(answer);
    if (!answer) return false;
  }

  const result = await requeue(idsOf(all), ["failed", "canceled"]);
  // A retry cannot be undone, but a hold stops the jobs that have not started yet.
  report(result, {
    verb: "retry",
    outcome: "queued for retry",
    undo: () => holdAgain(result.changed),
    undoLabel: "Hold",
  });
  return true;
}

/**
 * Returns the children whose parents may have compensated for their failures. The server skips those in a selection, but
 * the UI sends the IDs that the user has confirmed.
 * @param {Job[]} jobs
 */
async function findReceivedFailures(jobs) {
  const children = jobs.filter((job) => job.parent);
  // No list names the owner of a failure, so each child needs its own request.
  const details = await readEach(children, ({ id }) => /** @type {Promise<Job>} */ (ask(`/v1/jobs/${id}`)));
  return details.filter((child) => child.failure_owner);
}

/** @type {JobAction["run"]} */
async function unhold(jobs, context) {
  if (context && !(await confirmPlain("Unhold", jobs, context))) return false;
  const result = await requeue(idsOf(jobs), ["on_hold"], "unhold");
  report(result, { verb: "unhold", outcome: "no longer on hold", undo: () => holdAgain(result.changed) });
  return true;
}

/** @type {JobAction["run"]} */
async function retryNow(jobs, context) {
  const about = [context, h("p", {}, "The jobs skip the rest of their backoff delay.")];
  const question = `Retry ${describeJobs(jobs)} now?`;
  if (context && !(await confirm(question, "Retry now", null, { about }))) return false;
  report(await requeue(idsOf(jobs), ["retrying"]), { verb: "retry", outcome: "queued for retry" });
  return true;
}

/** @type {JobAction["run"]} */
async function startNow(jobs, context) {
  const about = [context, h("p", {}, "This discards the scheduled start time, and cannot be undone.")];
  if (!(await confirm(`Start ${describeJobs(jobs)} now?`, "Start now", null, { about }))) return false;
  report(await requeue(idsOf(jobs), ["scheduled"]), { verb: "start", outcome: "queued" });
  return true;
}

/** @type {JobAction["run"]} */
async function reschedule(jobs, context) {
  const previous = jobs[0].ready_at;
  const suggested = new Date(previous ?? now() + HOUR_MS);
  const value = new Date(suggested.getTime() - suggested.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  const field = { name: "start", label: "Start time", type: "datetime-local", value };
  /** @type {(ids: number[], at: number) => ReturnType<typeof applyBulk>} */
  const moveTo = (ids, at) => applyBulk("edit", ids, { set: { run_at_ms: at }, states: ["scheduled", "waiting"] });
  /** @param {Record<string, string>} values */
  const save = async ({ start }) => {
    const at = Date.parse(start);
    if (Number.isNaN(at)) throw new Error("Enter a date and a time.");
    const result = await moveTo(idsOf(jobs), at);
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
async function hold(jobs, context) {
  if (context && !(await confirmPlain("Hold", jobs, context))) return false;
  const result = await applyBulk("bury", idsOf(jobs));
  // Unholding would start a failed job instead of restoring its failure.
  const isReversible = jobs.every(isPending);
  const undo = async () =>
    describeUndo("Restored", await requeue(result.changed, ["on_hold"], "unhold"), result.changed.length);
  report(result, { verb: "hold", outcome: "put on hold", undo: isReversible ? undo : undefined });
  return true;
}

/** @type {JobAction["run"]} */
async function changePriority(jobs, context) {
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
    const result = await applyBulk("priority", idsOf(jobs), { priority: typed(priority) });
    report(result, { verb: "change the priority of", outcome: "reprioritized", undo });
  };
  return Boolean(await form(`Change the priority of ${describeJobs(jobs)}`, "Save", [field], save, { about: context }));
}

/** @type {JobAction["run"]} */
async function archive(jobs, context) {
  if (context && !(await confirmPlain("Archive", jobs, context))) return false;
  report(await applyBulk("archive", idsOf(jobs)), { verb: "archive", outcome: "archived" });
  return true;
}

/** @param {number[]} ids */
async function holdAgain(ids) {
  return describeUndo("Held", await applyBulk("bury", ids, { states: PENDING_STATES }), ids.length);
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
