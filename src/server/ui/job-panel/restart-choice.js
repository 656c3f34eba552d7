// The field of the edit dialog in which the user chooses where a workflow with new arguments restarts.

import { fetchWorkflow, isStopped, isUndoing } from "./step-queries.js";
import { describeRestart, readHistory } from "./workflow-restart.js";

const KEEP = "keep";

/**
 * @typedef {object} RestartChoice
 * @property {import("../shared/dom.js").Field} field
 * @property {(values: Record<string, string>) => { from_step?: string, keep_steps?: boolean }} patchOf
 */

/**
 * Returns `null` if the job's current op has recorded no steps.
 * @param {Job} job
 * @param {(values: Record<string, string>) => boolean} hasNewArguments
 * @returns {Promise<RestartChoice | null>}
 */
export async function restartChoice(job, hasNewArguments) {
  const workflow = job.step_count > 0 ? await fetchWorkflow(job) : null;
  const currentOp = job.ops.findIndex(({ status }) => status !== "success");
  if (!workflow?.steps.some(({ op }) => op === currentOp)) return null;

  const history = await readHistory(job, workflow);
  const obstacle = restartObstacle(job, workflow);
  // The steps are keyed by position, because an object would move a name such as "2" to the front.
  const steps = Object.fromEntries(history.steps.map(({ name }, position) => [`step ${position}`, name]));
  const choices = {
    "": "Choose a step",
    ...(!obstacle && steps),
    // With all of its steps, such a workflow would only replay its failure.
    ...((obstacle || !workflow.stored_failure) && { [KEEP]: "After the recorded steps" }),
  };

  /** @param {Record<string, string>} values */
  function explain({ from_step: choice }) {
    if (choice === KEEP) return "The recorded steps keep the results that they got with the old arguments.";
    return choice ? describeRestart([history], steps[choice]) : obstacle;
  }

  /** @type {RestartChoice["patchOf"]} */
  function patchOf(values) {
    const choice = hasNewArguments(values) ? values.from_step : KEEP;
    if (!choice) throw new Error("Choose where the workflow restarts with its new arguments.");
    return choice === KEEP ? { keep_steps: true } : { from_step: steps[choice] };
  }

  return { field: { name: "from_step", label: "Restart from", choices, isShown: hasNewArguments, explain }, patchOf };
}

/**
 * Returns why the workflow cannot restart from a recorded step, or an empty string if it can.
 * @param {Job} job
 * @param {Workflow} workflow
 */
function restartObstacle(job, workflow) {
  if (isUndoing(workflow)) return "The workflow cannot restart from a recorded step while it is undoing its steps.";
  if (isStopped(job) || workflow.diverged) return "";
  return "To restart from a recorded step, go back and put the workflow on hold first.";
}
