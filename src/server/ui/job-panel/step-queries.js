// Reads a workflow's steps, and names their statuses.

import { ask, Refusal } from "../shared/api.js";

/** @type {Record<Step["status"] | "started", [JobState, string]>} The color and label of each step status. */
export const STEP_STATUSES = {
  started: ["running", "started"],
  waiting: ["waiting", "waiting"],
  success: ["succeeded", "succeeded"],
  error: ["failed", "failed"],
  timeout: ["failed", "timed out"],
  canceled: ["canceled", "canceled"],
  reopened: ["canceled", "discarded"],
  abandoned: ["canceled", "abandoned"],
};

/** @type {ApiStatus[]} The statuses in which a job can be retried from a step. */
const RESTARTABLE_STATUSES = ["buried", "delayed", "error", "canceled"];

/** @param {Job} job */
export const isStopped = (job) => RESTARTABLE_STATUSES.includes(job.status);

/**
 * Returns whether the step records that another step was undone.
 * @param {Pick<Step, "name">} step
 */
export const isUndo = ({ name }) => name.startsWith("undo(");

/**
 * A workflow from before undos existed can be compensating instead.
 * @param {Workflow} workflow
 */
export const isUndoing = (workflow) => Boolean(workflow.undoing || workflow.compensating);

/**
 * Returns whether the workflow has undone steps, after which only a restart can run it again.
 * @param {Workflow} workflow
 */
export function isUndone(workflow) {
  return !isUndoing(workflow) && Boolean(workflow.first_undone);
}

/**
 * Returns `null` if the job has neither steps nor unread signals.
 * @param {Job} job
 * @returns {Promise<Workflow | null>}
 */
export async function fetchWorkflow(job) {
  try {
    /** @type {Workflow} */
    const workflow = await ask(`/v1/jobs/${job.id}/steps/summary`);
    return job.step_count > 0 || workflow.running?.length || workflow.signals?.length ? workflow : null;
  } catch (error) {
    // The job was just deleted, or the leader is too old to have workflows.
    if (error instanceof Refusal && error.code === "not_found") return null;
    throw error;
  }
}

/**
 * @param {number} id
 * @returns {Promise<StepPage["steps"]>}
 */
export async function fetchAllSteps(id) {
  const steps = [];
  for (let after = "0"; ;) {
    /** @type {StepPage} */
    const page = await ask(`/v1/jobs/${id}/steps?after=${after}`);
    steps.push(...page.steps);
    // The remaining pages have only children.
    if (page.next === null || page.children.length > 0) return steps;
    after = page.next;
  }
}
