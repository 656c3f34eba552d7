// The section of the job panel that lists a workflow's steps and their children.

import { ask, now } from "./api.js";
import { joined } from "./controls.js";
import { coming, count, digits, duration, form, h, refreshSoon } from "./dom.js";
import { changeButton } from "./job-actions.js";
import { stateBadge } from "./job-state.js";
import { failureCause } from "./job-text.js";
import { parseTypedJson } from "./json-view.js";
import { done } from "./notice.js";
import { href, jobHref } from "./routes.js";

/** @type {Record<Step["status"], [JobState, string]>} The color and label of each step status. */
const STEP_STATUSES = {
  waiting: ["waiting", "waiting"],
  success: ["succeeded", "succeeded"],
  error: ["failed", "failed"],
  timeout: ["failed", "timed out"],
  canceled: ["canceled", "canceled"],
  reopened: ["retrying", "retrying"],
};

/** The counts of a step's children, in the order in which the server lists the children. */
const CHILD_STATES = /** @type {const} */ (["failed", "on_hold", "canceled", "running", "waiting", "succeeded"]);

/**
 * Returns `null` if the job has no steps.
 * @param {Job} job
 * @returns {Promise<Workflow | null>}
 */
export async function fetchWorkflow(job) {
  return job.step_count > 0 ? ask(`/v1/jobs/${job.id}/steps/summary`) : null;
}

/**
 * @param {Job} job
 * @param {Workflow} workflow
 */
export function stepsSection(job, { steps, omitted }) {
  return h(
    "section",
    { "data-key": "steps" },
    h("h3", {}, "Steps"),
    omitted > 0 && h("p.dim", {}, `${count(omitted, "earlier step")} not shown`),
    h(
      "ol.steps",
      {},
      steps.map((step) => stepItem(job, step)),
    ),
  );
}

/**
 * @param {Job} job
 * @param {Step} step
 */
function stepItem(job, step) {
  const [state, label] = STEP_STATUSES[step.status];
  const { signal, until, counts } = step;
  const total = counts ? CHILD_STATES.reduce((sum, name) => sum + counts[name], 0) : 0;
  const facts = [
    job.ops.length > 1 && `op ${step.op}`,
    step.type === "sleep" && "sleep",
    signal !== null && `signal ${signal}`,
    until !== null && [step.type === "sleep" ? "ends " : "times out ", coming(until)],
    counts && describeCounts(counts),
  ];
  return h(
    "li",
    { "data-key": `${step.op} ${step.name}` },
    row(stateBadge(state, label), h("b", {}, step.name), (step.ended_at ?? now()) - step.started_at, [
      facts.some(Boolean) && h("span.dim", {}, joined(facts)),
      outcome(step.result_preview, step.error),
      signal !== null &&
        step.status === "waiting" &&
        changeButton([job], "Send signal", () => sendSignal(job.id, signal)),
    ]),
    step.children.length > 0 && h("ul", {}, step.children.map(childItem)),
    total > step.children.length &&
      h("a.all-children", { href: href("jobs", { q: `parent = ${job.id}` }) }, "Show all children"),
  );
}

/** @param {StepChild} child */
function childItem(child) {
  const cause = child.fail_reason && failureCause({ exit_code: null, fail_reason: child.fail_reason });
  return h(
    "li",
    { "data-key": String(child.id) },
    row(
      child.state ? stateBadge(child.state) : h("span.badge.canceled", {}, "unknown"),
      [h("a", { href: jobHref(child.id) }, `job ${child.id}`), child.name !== null && ` ${child.name}`],
      child.run_ms,
      [outcome(child.result_preview, child.error ?? cause)],
    ),
  );
}

/**
 * @param {Content} status
 * @param {Content} name
 * @param {number | null} ms
 * @param {Content[]} details
 */
function row(status, name, ms, details) {
  return h(
    "div.step",
    {},
    status,
    h("div", {}, h("span", {}, name), details),
    h("span.dim", {}, ms !== null && duration(ms)),
  );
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
 * @param {string} name
 */
async function sendSignal(id, name) {
  // One key for the whole dialog, so that a second attempt after a lost response delivers nothing twice.
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const field = { name: "value", label: "Value (JSON)", hint: 'Optional, such as true or "some text"' };
  const isSent = await form(`Send signal ${name} to job ${id}`, "Send", [field], ({ value }) =>
    ask(`/v1/jobs/${id}/signals`, "POST", { name, key, value: parseTypedJson(value.trim() || "null") }),
  );
  if (isSent) done(`Sent signal ${name} to job ${id}`);
  refreshSoon();
}
