// Retries workflows from a step, and finds the workflows that a plain retry cannot repair.
//
// No dialog recommends a step, because only the workflow's author knows which steps are safe to repeat.

import { ask } from "../shared/api.js";
import { applyBulk, describeJobs, report } from "../jobs/bulk.js";
import { button, select } from "../shared/controls.js";
import { confirm, count, form, h, refreshSoon } from "../shared/dom.js";
import { BRIEF_FIELDS, fetchJobs, idsOf, readEach } from "../shared/job-queries.js";
import { stateBadge } from "../shared/job-state.js";
import { done } from "../shared/notice.js";
import { render } from "../shared/render.js";
import { fetchAllSteps, fetchWorkflow, isUndo, isUndoing, isUndone, STEP_STATUSES } from "./step-queries.js";

/** Each workflow takes a request, for which the dialog has to wait. */
const MAX_CHECKED_WORKFLOWS = 500;

/** @typedef {{ job: Job, workflow: Workflow }} StoredFailure */
/** @typedef {{ failures: StoredFailure[], unchecked: number }} RetryCheck */
/** @typedef {{ job: Job, steps: Pick<Step, "name" | "status">[] }} StepHistory */

/**
 * Finds the workflows that have undone steps, or in which a plain retry would only replay a failure.
 * @param {Job[]} jobs
 * @returns {Promise<RetryCheck>}
 */
export async function checkRetry(jobs) {
  const workflows = jobs.filter((job) => job.step_count > 0);
  const checked = await readEach(workflows.slice(0, MAX_CHECKED_WORKFLOWS), async (job) => {
    const workflow = await fetchWorkflow(job);
    if (!workflow || isUndoing(workflow)) return [];
    return workflow.stored_failure || isUndone(workflow) ? [{ job, workflow }] : [];
  });
  return { failures: checked.flat(), unchecked: workflows.length - checked.length };
}

/** @param {number[]} ids */
export async function findUndone(ids) {
  const { failures } = await checkRetry(await fetchJobs(ids.slice(0, MAX_CHECKED_WORKFLOWS), BRIEF_FIELDS));
  return failures.filter(({ workflow }) => isUndone(workflow)).map(({ job }) => job);
}

/**
 * Asks whether to retry. Resolves to the answer, or to the workflows that the user wants to restart instead.
 * @param {{ question: string, verb: string, about: Content }} dialog
 * @param {RetryCheck} check
 * @returns {Promise<boolean | StoredFailure[]>}
 */
export async function confirmRetry({ question, verb, about }, { failures, unchecked }) {
  /** @type {StoredFailure[] | undefined} */
  let chosen;

  // Where it is safe to restart depends on the code and on how far it got, so each combination gets its own decision.
  const alike = Map.groupBy(failures, ({ job, workflow }) =>
    JSON.stringify([job.kind, workflow.stored_failure, isUndone(workflow)]),
  );
  const warnings = [...alike.values()].map((members) => {
    const choose = () => {
      chosen = members;
      warning.closest("dialog")?.close();
    };
    const warning = h("div.callout.on-hold", {}, describeReplay(members), button("Retry from a step…", choose));
    return warning;
  });
  const caveat = unchecked > 0 && h("p.dim", {}, `Not checked for stored failures: ${count(unchecked, "workflow")}.`);

  const isConfirmed = await confirm(question, verb, null, { about: [about, warnings, caveat] });
  return chosen ?? isConfirmed;
}

/**
 * Lets the user choose the step from which the workflows restart. Resolves to whether the user confirmed.
 * @param {StoredFailure[]} failures
 * @param {import("../jobs/bulk.js").Recheck} [recheck]
 */
export async function chooseRestart(failures, recheck) {
  const histories = await readEach(failures, ({ job, workflow }) => readHistory(job, workflow));
  const names = [
    ...new Set(histories.flatMap(({ steps }) => steps.filter((step) => !isUndo(step)).map(({ name }) => name))),
  ];

  // The options are keyed by position, because an object would move a name such as "2" to the front.
  const options = Object.fromEntries(names.map((name, position) => [`step ${position}`, name]));
  const preview = h("div", { "aria-live": "polite" });
  let name = "";
  const menu = select("First step to run again", { "": "Choose a step", ...options }, "", (key) => {
    name = options[key] ?? "";
    render(preview, name && describeRestart(histories, name));
  });

  const about = [
    h("p", {}, "Earlier steps keep their results, so start at or before the first step whose effect was undone."),
    h("label", {}, "First step to run again", menu),
    preview,
  ];
  const validate = () => {
    if (!name) throw new Error("Choose a step.");
  };
  const question = `Retry ${describeJobs(failures.map(({ job }) => job))} from a step?`;
  if (!(await form(question, "Discard and retry", [], validate, { destroys: true, about }))) return false;

  const ids = idsOf(discardedBy(histories, name).map(({ job }) => job));
  const result = await applyBulk("retry", ids, { from_step: name, states: ["failed", "canceled"], recheck });
  report(result, { verb: "retry", outcome: `queued for retry from step ${name}` });
  return true;
}

/**
 * Restarts one workflow from a step of its current op, after a confirmation.
 * @param {Job} job
 * @param {Workflow} workflow
 * @param {string} name
 */
export async function restartFrom(job, workflow, name) {
  const about = describeRestart([await readHistory(job, workflow)], name);
  const send = async () => {
    /** @type {{ changed: boolean }} */
    const { changed } = await ask(`/v1/jobs/${job.id}/retry`, "POST", { from_step: name });
    if (!changed) throw new Error(`cannot retry job ${job.id}: its state has changed; check the current state`);
  };

  const question = `Retry job ${job.id} from step ${name}?`;
  const isSent = await form(question, "Discard and retry", [], send, { destroys: true, about });
  if (isSent) done(`Job ${job.id} queued for retry from step ${name}.`);
  refreshSoon();
}

/** @param {StoredFailure[]} failures Workflows of one kind that failed in the same step. */
function describeReplay(failures) {
  const [{ job, workflow }] = failures;
  const jobs = describeJobs(failures.map((failure) => failure.job));
  if (isUndone(workflow))
    return h("p", {}, `A plain retry cannot continue ${jobs} (${job.kind}) after steps were undone.`);

  const step = h("b", {}, workflow.stored_failure);
  return h("p", {}, `A plain retry of ${jobs} (${job.kind}) only replays the stored failure of step `, step, ".");
}

/**
 * Reads the steps of the job's latest op that has steps.
 * @param {Job} job
 * @param {Workflow} workflow
 * @returns {Promise<StepHistory>}
 */
export async function readHistory(job, workflow) {
  const steps = workflow.omitted > 0 ? await fetchAllSteps(job.id) : workflow.steps;
  const current = steps.filter(({ op }) => op === steps.at(-1)?.op);
  return { job, steps: current.map(({ name, status }) => ({ name, status })) };
}

/**
 * Returns the workflows that have the step, each with the steps that a restart discards.
 * @param {StepHistory[]} histories
 * @param {string} name
 * @returns {StepHistory[]}
 */
function discardedBy(histories, name) {
  return histories.flatMap(({ job, steps }) => {
    const first = steps.findIndex((step) => step.name === name);
    return first < 0 ? [] : { job, steps: steps.slice(first) };
  });
}

/**
 * @param {StepHistory[]} histories
 * @param {string} name
 */
export function describeRestart(histories, name) {
  const restarted = discardedBy(histories, name);
  const discarded = restarted.flatMap(({ steps }) => steps);
  const alike = Map.groupBy(discarded, (step) => `${step.status} ${step.name}`);
  const items = [...alike.values()].map((steps) =>
    h(
      "li",
      {},
      h("span.truncate", {}, steps[0].name),
      histories.length > 1 && h("span.dim", {}, count(steps.length, "job")),
      stateBadge(...STEP_STATUSES[steps[0].status]),
    ),
  );

  const title = `This discards ${count(discarded.length, "step")}, without undoing any effects:`;
  const skipped = histories.length - restarted.length;
  return [
    h("p", {}, title),
    h("ul.affected", { tabindex: "0", "aria-label": title }, items),
    skipped > 0 && h("p", {}, `This skips ${count(skipped, "job")} without that step.`),
  ];
}
