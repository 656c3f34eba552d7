// The section of the job panel that lists a workflow's steps and their children.

import { ask } from "../shared/api.js";
import { button, joined } from "../shared/controls.js";
import { coming, count, digits, duration, form, h, refreshSoon, sentence } from "../shared/dom.js";
import { changeButton } from "../jobs/job-actions.js";
import { isFinished, stateBadge } from "../shared/job-state.js";
import { failureCause } from "../shared/job-text.js";
import { jsonBlock, parseTypedJson } from "../shared/json-view.js";
import { done } from "../shared/notice.js";
import { render } from "../shared/render.js";
import { href, jobHref } from "../shared/routes.js";
import { fetchAllSteps, isStopped, isUndo, isUndoing, isUndone, STEP_STATUSES } from "./step-queries.js";
import { StepTimeline, timestamp } from "./step-timeline.js";
import { restartFrom } from "./workflow-restart.js";

/** @type {Record<RunningStep["status"], JobState>} The color of each status of a step without an outcome. */
const RUNNING_STATES = { running: "running", retrying: "retrying", interrupted: "failed" };

/** @type {Record<string, string>} */
const UNDO_LABELS = { pending: "undo pending", done: "undone" };

/** The counts of a step's children, in the order in which the server lists the children. */
const CHILD_STATES = /** @type {const} */ (["failed", "on_hold", "canceled", "running", "waiting", "succeeded"]);

/**
 * @param {Job} job
 * @param {Workflow} workflow
 * @param {string} title
 */
export function stepsSection(job, workflow, title) {
  const { steps, omitted, running = [], signals = [] } = workflow;
  const timeline = new StepTimeline([...steps, ...running]);
  return h(
    "section.workflow",
    { "data-key": title },
    h("h3", {}, title),
    divergenceCallout(job, workflow),
    recoveryCallout(job, workflow),
    pendingUndos(workflow),
    signals.length > 0 && unreadSignals(job, signals),
    omitted > 0 && h("p.dim", {}, `${count(omitted, "earlier step")} not shown`),
    timeline.axis(),
    h(
      "ol.steps",
      { "data-key": "list" },
      steps.map((step) => stepItem(job, step, timeline, restartButton(job, workflow, step))),
      running.map((step) => runningItem(step, timeline)),
    ),
    steps.length > 0 && button("Show all results", () => showAllResults(job, workflow)),
  );
}

/**
 * @param {Job} job
 * @param {NonNullable<Workflow["signals"]>} signals
 */
function unreadSignals(job, signals) {
  const names = signals.map((signal) => `${signal.name} (${digits(signal.count)})`).join(", ");
  if (!isFinished(job) && job.state !== "failed") return h("p.dim", {}, `Unread signals: ${names}`);
  return h("div.callout.on-hold", {}, h("p", {}, `The job ended with unread signals: ${names}`));
}

/**
 * Explains why the workflow's code no longer matches its stored steps.
 * @param {Job} job
 * @param {Workflow} workflow
 */
function divergenceCallout(job, { diverged }) {
  if (!diverged) return null;

  const label = "Accept the new code";
  const about = h("p", {}, "The job runs now, and no longer has to call its stored steps. A renamed step runs again.");
  const send = () => ask(`/v1/jobs/${job.id}/retry`, "POST", { accept_code: true });
  const run = () => form(`${label} for job ${job.id}?`, label, [], send, { destroys: true, about }).then(refreshSoon);
  const steps = diverged.steps.map((name) => h("code", {}, name));

  return h(
    "div.callout.failed",
    { "data-key": "divergence" },
    h("h3", {}, "The code has diverged from the stored steps"),
    steps.length > 0 && h("p", {}, "Steps: ", joined(steps, ", ")),
    h("p", {}, sentence(diverged.message)),
    changeButton([job], label, run),
  );
}

/** @param {Workflow} workflow */
function pendingUndos(workflow) {
  if (!workflow.pending_undos) return null;
  const condition = isUndoing(workflow) ? "" : ", for a cancellation or an uncaught step failure";
  return h("p.dim", { "data-key": "undos" }, count(workflow.pending_undos, "pending undo"), condition);
}

/**
 * Explains a final run, an undo, or a failure that a plain retry would only replay.
 * @param {Job} job
 * @param {Workflow} workflow
 */
function recoveryCallout(job, workflow) {
  const { final_run: finalRun, stored_failure: failedStep } = workflow;
  /** @type {(text: string, action?: Content) => Content} */
  const callout = (text, action) => h("div.callout.on-hold", {}, h("p", {}, text), action);

  if (isUndoing(workflow)) {
    const label = "Discard the undos";
    const about = h("p", {}, "The job is canceled now, and the steps that were not undone keep their effects.");
    const send = () => ask(`/v1/jobs/${job.id}/cancel`, "POST", { force: true });
    const run = () => form(`${label} of job ${job.id}?`, label, [], send, { destroys: true, about }).then(refreshSoon);
    const text =
      job.state === "failed"
        ? "An undo has failed. Retry the job to continue undoing its steps."
        : "The job is undoing its steps, and finishes afterward.";
    return callout(text, changeButton([job], label, run));
  }
  if (isUndone(workflow))
    return callout(`Steps were undone. To run the job again, restart it at or before step ${workflow.first_undone}.`);
  if (finalRun) return callout(`Final run, in which the unfinished step fails: ${finalRun.error}`);
  if (!failedStep) return null;
  return callout(
    `A plain retry only replays the stored failure of step ${failedStep}. To run steps again, choose where to restart. Later steps may have undone earlier ones.`,
  );
}

/**
 * @param {RunningStep} step
 * @param {StepTimeline} timeline
 */
function runningItem(step, timeline) {
  const { name, status } = step;
  const state = RUNNING_STATES[status];
  return h(
    "li",
    { "data-key": `running ${name}` },
    row(stateBadge(state, status), name, timeline.cells(step, state), [
      status === "running" && h("span.dim", {}, timestamp(step.started_at)),
      status === "retrying" && h("span.dim", {}, "runs again after its backoff"),
    ]),
  );
}

/**
 * Lists every step in a dialog. A result is rendered when its step is expanded, because it can have megabytes.
 * @param {Job} job
 * @param {Workflow} workflow
 */
async function showAllResults(job, workflow) {
  const steps = await fetchAllSteps(job.id);
  const items = steps.map((step) => resultItem(step, restartButton(job, workflow, step)));
  await form(`Steps of job ${job.id}`, "Close", [], () => {}, {
    about: h("div.step-results", { tabindex: "0" }, items),
  });
}

/**
 * Every step gets the same button, because only the workflow's author knows which steps are safe to repeat.
 * @param {Job} job
 * @param {Workflow} workflow
 * @param {Pick<Step, "op" | "name">} step
 */
function restartButton(job, workflow, step) {
  const canRestart = isStopped(job) && !job.replaced_by && !isUndoing(workflow);
  const isCurrent = !isUndo(step) && step.op === job.ops.findIndex((op) => op.status !== "success");
  return canRestart && isCurrent && changeButton([job], "Retry from here", () => restartFrom(job, workflow, step.name));
}

/**
 * @param {StepPage["steps"][number]} step
 * @param {Content} action
 */
function resultItem({ name, status, result = null, error }, action) {
  const body = h("div");
  const ontoggle = () => render(body, jsonBlock(error ?? result));
  return h("details", { ontoggle }, h("summary", {}, `${name}: ${STEP_STATUSES[status][1]}`), body, action);
}

/**
 * @param {Job} job
 * @param {Step} step
 * @param {StepTimeline} timeline
 * @param {Content} action
 */
function stepItem(job, step, timeline, action) {
  const [state, label] = STEP_STATUSES[step.status];
  const { signal, until, counts } = step;
  const total = counts ? CHILD_STATES.reduce((sum, name) => sum + counts[name], 0) : 0;
  const facts = [
    timestamp(step.started_at),
    job.ops.length > 1 && `op ${step.op}`,
    step.type === "sleep" && "sleep",
    signal !== null && `signal ${signal}`,
    until !== null && [step.type === "sleep" ? "ends " : "times out ", coming(until)],
    counts && describeCounts(counts),
    step.undo && UNDO_LABELS[step.undo],
  ];
  return h(
    "li",
    { "data-key": `${step.op} ${step.name}` },
    row(stateBadge(state, label), step.name, timeline.cells(step, state), [
      h("span.dim", {}, joined(facts)),
      outcome(step.result_preview, step.error),
      signal !== null &&
        step.status === "waiting" &&
        changeButton([job], "Send signal", () => sendSignal(job.id, step, signal)),
      action,
    ]),
    step.children.length > 0 && h("ul", {}, step.children.map(childItem)),
    total > step.children.length &&
      h("a.all-children", { href: href("jobs", { q: `parent = ${job.id}` }) }, "Show all children"),
  );
}

/** @param {StepChild} child */
function childItem(child) {
  const cause = child.fail_reason && failureCause({ exit_code: null, fail_reason: child.fail_reason });
  const name = [h("a", { href: jobHref(child.id) }, `job ${child.id}`), child.name !== null && ` ${child.name}`];
  return h(
    "li.step",
    { "data-key": String(child.id) },
    child.state ? stateBadge(child.state) : h("span.badge.canceled", {}, "unknown"),
    h(
      "div.step-details",
      {},
      h("span", {}, name),
      outcome(child.result_preview, child.summary ?? child.error ?? cause),
    ),
    child.run_ms !== null && h("span.step-duration.dim", {}, duration(child.run_ms)),
  );
}

/**
 * @param {Content} status
 * @param {string} name
 * @param {Content} timing
 * @param {Content[]} details
 */
function row(status, name, timing, details) {
  return h("div.step", {}, status, h("b", {}, name), timing, h("div.step-details", { "data-key": "details" }, details));
}

/**
 * @param {string | null} result
 * @param {string | null} error
 */
function outcome(result, error) {
  return error === null ? result !== null && h("code", {}, result) : h("code.error-text", {}, error);
}

/** @param {NonNullable<Step["counts"]>} counts */
function describeCounts(counts) {
  const present = CHILD_STATES.filter((state) => counts[state] > 0);
  return present.map((state) => `${digits(counts[state])} ${state.replace("_", " ")}`).join(", ");
}

/**
 * @param {number} id
 * @param {Step} step
 * @param {string} name
 */
async function sendSignal(id, { op, name: step }, name) {
  // One key for the whole dialog, so that a second attempt after a lost response delivers nothing twice.
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const field = { name: "value", label: "Value (JSON)", hint: 'Optional, such as true or "some text"' };
  const isSent = await form(`Send signal ${name} to step ${step} of job ${id}`, "Send", [field], ({ value }) =>
    ask(`/v1/jobs/${id}/signals`, "POST", { name, step, op, key, value: parseTypedJson(value.trim() || "null") }),
  );
  if (isSent) done(`Sent signal ${name} to step ${step} of job ${id}`);
  refreshSoon();
}
