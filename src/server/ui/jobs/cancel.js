// Cancels jobs. The server also cancels their dependents, so the dialog lists those jobs and Undo restores them.

import { affectedJobs, applyBulk, describeJobs, describeUndo, report, requeue } from "./bulk.js";
import { fetchDependents } from "./dependencies.js";
import { confirm, count, h } from "../shared/dom.js";
import { BRIEF_FIELDS, fetchJobs, idsOf } from "../shared/job-queries.js";
import { continuationOf, isFinished, isPending, isRunning, PENDING_STATES } from "../shared/job-state.js";

/** The server does not report the dependents that a cancel releases, so the UI runs a bounded search for them. */
const MAX_SEARCHED_DEPENDENCIES = 1000;
const RELEASED_SCAN_LIMITS = { maxJobs: 1000, maxMs: 1000 };

/**
 * @typedef {object} CancelPlan
 * @property {Job[]} targets The selected jobs that are still unfinished.
 * @property {Job[]} canceled The dependents that are canceled with the targets.
 * @property {Job[]} released The dependents that accept a cancellation and therefore stop waiting.
 */

/**
 * @param {Job[]} jobs
 * @param {import("./job-actions.js").Scope} scope
 * @returns {Promise<boolean>} Whether the user confirmed.
 */
export async function cancelJobs(jobs, { context, recheck }) {
  let plan = await planCancel(idsOf(jobs));
  while (plan.targets.length > 0 && needsConfirmation(plan, context)) {
    if (!(await confirmCancel(plan, context))) return false;
    // Jobs can start or gain dependents while the dialog is open. The user has not agreed to cancel those.
    const confirmed = plan;
    const ids = (await fetchJobs(idsOf(jobs), "id,status")).map((job) => continuationOf(job) ?? job.id);
    plan = await planCancel(recheck ? await recheck(ids) : ids);
    if (isCoveredBy(plan, confirmed)) break;
  }
  await execute(plan);
  return true;
}

/**
 * @param {number[]} ids
 * @returns {Promise<CancelPlan>}
 */
async function planCancel(ids) {
  const unfinished = (await fetchJobs(ids, BRIEF_FIELDS)).filter((job) => !isFinished(job));
  // Ops can be large, and `areRestorable` needs them only for a job on hold that is canceled with other jobs.
  const held = unfinished.length > 1 ? unfinished.filter((job) => job.state === "on_hold") : [];
  const opsById = new Map((await fetchJobs(idsOf(held), "id,ops")).map(({ id, ops }) => [id, ops]));
  const targets = unfinished.map((job) => ({ ...job, ops: opsById.get(job.id) ?? [] }));
  const { dependents } = await applyBulk("cancel", idsOf(targets), { kill: targets.some(isRunning), dry_run: true });
  const [canceled, released] = await Promise.all([
    fetchJobs(dependents, BRIEF_FIELDS),
    findReleased([...idsOf(targets), ...dependents]),
  ]);
  return { targets, canceled, released };
}

/**
 * Finds the jobs that wait only for the canceled jobs, and are not canceled with them.
 * @param {number[]} canceledIds
 */
async function findReleased(canceledIds) {
  const ended = new Set(canceledIds);
  const searched = canceledIds.slice(0, MAX_SEARCHED_DEPENDENCIES);
  const dependents = await fetchDependents(searched, { status: "blocked" }, RELEASED_SCAN_LIMITS);
  const released = dependents.filter(
    (job) => !ended.has(job.id) && job.blocked_by.length > 0 && job.blocked_by.every(({ id }) => ended.has(id)),
  );
  return [...new Map(released.map((job) => [job.id, job])).values()];
}

/**
 * @param {CancelPlan} plan
 * @param {Content} context
 */
function needsConfirmation({ targets, canceled, released }, context) {
  if (targets.some(isStartedWorkflow)) return true;
  return Boolean(context) || targets.length + canceled.length + released.length > 1 || !areRestorable(targets);
}

/**
 * @param {CancelPlan} plan
 * @param {CancelPlan} confirmed
 */
function isCoveredBy(plan, confirmed) {
  const known = new Set(idsOf([...confirmed.targets, ...confirmed.canceled]));
  const knownWorkflows = new Set(idsOf(confirmed.targets.filter(isStartedWorkflow)));
  if (plan.targets.some((job) => isStartedWorkflow(job) && !knownWorkflows.has(job.id))) return false;
  const mayStopCommands = confirmed.targets.some(isRunning);
  return plan.canceled.every((job) => known.has(job.id)) && (mayStopCommands || !plan.targets.some(isRunning));
}

/**
 * A suspended workflow looks like any waiting job, although its steps may have charged a customer.
 * @param {Job} job
 */
function isStartedWorkflow(job) {
  return job.step_count > 0;
}

/**
 * Returns whether Undo can return the jobs to their current state. The API can only requeue a canceled job, so a failed job
 * would run again, and a job on hold could start before a second request restores the hold, unless it
 * depends on another of the jobs.
 * @param {Job[]} jobs
 */
function areRestorable(jobs) {
  const ids = new Set(idsOf(jobs));
  /** @param {Op} op */
  const dependsOnOther = ({ depends = [] }) => depends.some(([target]) => ids.has(Number(target)));
  return jobs.every((job) => isPending(job) || (job.state === "on_hold" && job.ops.some(dependsOnOther)));
}

/**
 * @param {CancelPlan} plan
 * @param {Content} context
 */
function confirmCancel({ targets, canceled, released }, context) {
  const dependents = canceled.length > 0 ? ` and ${count(canceled.length, "dependent job")}` : "";
  const running = targets.filter(isRunning).length;
  const about = [
    context,
    running > 0 &&
      h("p", {}, `${count(running, "running command")} will receive SIGTERM, and SIGKILL after the grace period.`),
    affectedJobs(
      "These workflows have already run steps. They run their pending undos, and other steps keep their effects:",
      targets.filter(isStartedWorkflow),
    ),
    affectedJobs("These dependent jobs will also be canceled:", canceled),
    affectedJobs("These dependent jobs accept a cancellation and will stop waiting:", released),
  ];
  const verb = `Cancel ${describeJobs([...targets, ...canceled])}`;
  return confirm(`Cancel ${describeJobs(targets)}${dependents}?`, verb, null, { destroys: true, about });
}

/** @param {CancelPlan} plan */
async function execute({ targets }) {
  const result = await applyBulk("cancel", idsOf(targets), { kill: targets.some(isRunning) });

  // The server rejects a target that was already canceled as the dependent of another target.
  const rejected = await fetchJobs(
    result.rejections.map(({ id }) => id),
    "id,state",
  );
  const alreadyCanceled = new Set(idsOf(rejected.filter((job) => job.state === "canceled")));
  const rejections = result.rejections.filter(({ id }) => !alreadyCanceled.has(id));
  const accepted = new Set(result.changed);
  const canceled = targets.filter((job) => accepted.has(job.id) || alreadyCanceled.has(job.id));

  // A workflow may have begun to undo its steps, which cannot be taken back.
  const undo = canceled.some(isStartedWorkflow) ? undefined : () => restore(canceled, result.dependents);
  const undoLabel = areRestorable(canceled) ? "Undo" : "Undo and retry";
  report(
    { changed: [...idsOf(canceled), ...result.dependents], rejections },
    { verb: "cancel", outcome: "canceled", undo, undoLabel },
  );
}

/**
 * @param {Job[]} targets The selected jobs as they were before the cancellation.
 * @param {number[]} dependents
 */
async function restore(targets, dependents) {
  const ids = [...idsOf(targets), ...dependents];
  const result = await requeue(ids, ["canceled"]);
  const restored = new Set(result.changed);
  // A job that waits for a group is canceled only when the group finishes, so the job may still be waiting.
  if (targets.every((job) => restored.has(job.id))) {
    const pending = await fetchJobs(
      dependents.filter((id) => !restored.has(id)),
      "id,state",
    );
    for (const job of pending.filter(isPending)) restored.add(job.id);
  }

  const held = idsOf(targets.filter((job) => job.suspended === "on_hold"));
  const holds = await applyBulk("hold", held, { states: PENDING_STATES });
  const heldAgain = new Set(holds.changed);
  for (const id of held) if (!heldAgain.has(id)) restored.delete(id);
  const rejections = [...result.rejections, ...holds.rejections];
  return describeUndo("Restored", { changed: [...restored], rejections }, ids.length);
}
