// Cancels jobs. The server also cancels their dependents, so the dialog lists those jobs and Undo restores them.

import { affectedJobs, applyBulk, describeJobs, describeUndo, report, requeue } from "./bulk.js";
import { BlockedJobs, dependenciesOf, DEPENDENCY_FIELDS, DEPENDENT_STATUSES, fetchDependents } from "./dependencies.js";
import { confirm, count, h } from "./dom.js";
import { BRIEF_FIELDS, fetchJobs, idsOf } from "./job-queries.js";
import { isFinished, isRunning, isWaiting, statusOf } from "./job-status.js";

/**
 * @typedef {object} CancelPlan
 * @property {Job[]} targets The selected jobs that are still unfinished.
 * @property {Job[]} canceled The dependents that are canceled with the targets.
 * @property {Job[]} released The dependents that accept a cancellation and therefore stop waiting.
 */

/**
 * @param {Job[]} jobs
 * @param {Content} [context] Describes the selection in the dialog.
 * @returns {Promise<boolean>} Whether the user confirmed.
 */
export async function cancelJobs(jobs, context) {
  let plan = await planCancel(jobs);
  while (plan.targets.length > 0 && needsConfirmation(plan, context)) {
    if (!(await confirmCancel(plan, context))) return false;
    // Jobs can start or gain dependents while the dialog is open. The user has not agreed to cancel those.
    const confirmed = plan;
    plan = await planCancel(jobs);
    if (isCoveredBy(plan, confirmed)) break;
  }
  await execute(plan);
  return true;
}

/**
 * @param {Job[]} jobs
 * @returns {Promise<CancelPlan>}
 */
async function planCancel(jobs) {
  // Ops can be large, and only a job on hold needs them.
  const fields = jobs.some((job) => statusOf(job) === "on-hold") ? DEPENDENCY_FIELDS : BRIEF_FIELDS;
  const targets = (await fetchJobs(idsOf(jobs), fields)).filter((job) => !isFinished(job));
  // One job rarely has dependents, and checking that is cheaper than reading every blocked job.
  const isIsolated =
    targets.length === 1 &&
    (await fetchDependents(idsOf(targets), { status: DEPENDENT_STATUSES }, { maxJobs: 1 })).length === 0;
  if (isIsolated) return { targets, canceled: [], released: [] };
  return { targets, ...(await BlockedJobs.load()).affectedByCancel(targets) };
}

/**
 * @param {CancelPlan} plan
 * @param {Content} context
 */
function needsConfirmation({ targets, canceled, released }, context) {
  return Boolean(context) || targets.length + canceled.length + released.length > 1 || !areRestorable(targets);
}

/**
 * @param {CancelPlan} plan
 * @param {CancelPlan} confirmed
 */
function isCoveredBy(plan, confirmed) {
  const known = new Set(idsOf([...confirmed.targets, ...confirmed.canceled]));
  const mayStopCommands = confirmed.targets.some(isRunning);
  return plan.canceled.every((job) => known.has(job.id)) && (mayStopCommands || !plan.targets.some(isRunning));
}

/**
 * Returns whether Undo can return the jobs to their current state. The API can only requeue a canceled job, so a failed job
 * would run again, and a job on hold could start before a second request restores the hold, unless it
 * depends on another of the jobs.
 * @param {Job[]} jobs
 */
function areRestorable(jobs) {
  const ids = new Set(idsOf(jobs));
  return jobs.every(
    (job) => isWaiting(job) || (statusOf(job) === "on-hold" && dependenciesOf(job).some(({ id }) => ids.has(id))),
  );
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
    affectedJobs("These dependent jobs will also be canceled:", canceled),
    affectedJobs("These dependent jobs accept a cancellation and will stop waiting:", released),
  ];
  const verb = `Cancel ${describeJobs([...targets, ...canceled])}`;
  return confirm(`Cancel ${describeJobs(targets)}${dependents}?`, verb, null, { destroys: true, about });
}

/** @param {CancelPlan} plan */
async function execute({ targets, canceled }) {
  const affected = [...targets, ...canceled];
  const result = await applyBulk("cancel", idsOf(targets), { kill: targets.some(isRunning) });

  // The response omits dependents, and rejects a target that was already canceled as the dependent of another target.
  const current = await fetchJobs(idsOf(affected), "id,status");
  const alreadyCanceled = new Set(idsOf(current.filter((job) => job.status === "canceled")));
  const rejections = result.rejections.filter(({ id }) => !alreadyCanceled.has(id));
  // The dependents of a running job are canceled only after its command exits.
  const isAllAccepted = rejections.length === 0 && result.changed.length > 0;
  const accepted = new Set(result.changed);
  const changed = affected.filter((job) => isAllAccepted || accepted.has(job.id) || alreadyCanceled.has(job.id));

  const undoLabel = areRestorable(changed) ? "Undo" : "Undo and retry";
  report(
    { changed: idsOf(changed), rejections },
    { verb: "cancel", outcome: "canceled", undo: () => restore(changed), undoLabel },
  );
}

/** @param {Job[]} jobs The jobs as they were before the cancellation. */
async function restore(jobs) {
  const result = await requeue(idsOf(jobs), "canceled");
  const held = jobs.filter((job) => statusOf(job) === "on-hold");
  const holds = await applyBulk("bury", idsOf(held), { status: "queued,delayed,blocked" });
  const heldAgain = new Set(holds.changed);
  const lostHolds = new Set(idsOf(held).filter((id) => !heldAgain.has(id)));
  const changed = result.changed.filter((id) => !lostHolds.has(id));
  return describeUndo("Restored", { changed, rejections: [...result.rejections, ...holds.rejections] }, jobs.length);
}
