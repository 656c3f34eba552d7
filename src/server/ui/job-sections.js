// The sections of the job panel that depend only on the job's own record.

import { jsonText, number, plain } from "./api.js";
import { capitalize, joined } from "./controls.js";
import { coming, command, count, digits, duration, h, memory, sentence, when } from "./dom.js";
import { icon } from "./icons.js";
import { isFinished, statusBadge, statusOf } from "./job-status.js";
import { errorLine, failureCause, failureSummary, jobLink } from "./job-text.js";
import { requestedResources } from "./named-resources.js";
import { outputBlock } from "./output-view.js";
import { files } from "./output.js";
import { href, jobHref } from "./routes.js";
import { describeWaitReason, MAX_FAILS_SOURCE } from "./wait-reasons.js";

/** Wait reasons that the panel already shows as a time, a root cause or part of another reason. */
const SHOWN_ELSEWHERE = ["delay", "start_time", "dependency", "max_fails"];

/**
 * Explains why the job failed, was canceled or is waiting.
 * @param {Job} job
 * @param {Why | null} why
 */
export function explanation(job, why) {
  const status = statusOf(job);
  const hasFailed = Boolean(job.fail_reason) && (status === "failed" || status === "canceled");
  const reason = job.reasons.at(-1);
  const showsReason =
    reason && reason.source !== MAX_FAILS_SOURCE && !job.replaced_by && (status === "on-hold" || status === "canceled");
  const lines = [
    hasFailed && errorLine(job) && h("code", {}, errorLine(job)),
    hasFailed && job.process_started === false && "The command did not start.",
    job.replaced_by !== null && [
      "Replaced by ",
      h("a", { href: jobHref(job.replaced_by) }, `job ${job.replaced_by}`),
      ".",
    ],
    job.ready_at !== null && [job.fail_reason ? "Retries " : "Starts ", coming(job.ready_at), "."],
    job.status === "delayed" && job.fail_reason && `Last attempt: ${failureSummary(job)}`,
    ...(why ? waitLines(job, why) : []),
    showsReason &&
      (reason.source === "dependency"
        ? "A dependency did not have the required outcome."
        : `Reason: ${reason.text} (${reason.source})`),
  ].filter(Boolean);
  if (!hasFailed && lines.length === 0) return null;
  const title = isFinished(job) ? "Why the job was canceled" : "Why the job is waiting";
  return h(
    `div.callout.${status}`,
    { "data-key": "explanation" },
    h("h3", {}, hasFailed ? `${status === "failed" ? "Failed" : "Last attempt"}: ${failureCause(job)}` : title),
    lines.map((line) => h("p", {}, line)),
  );
}

/** @param {Job} job */
export function commandSection(job) {
  const directory = job.ops[0].args?.cwd;
  return h(
    "section",
    { "data-key": "command" },
    h("h3", {}, job.ops.length > 1 ? "Commands" : "Command"),
    job.ops.map((op) => [
      h("pre.command", { tabindex: "0" }, command(op)),
      files(op, job.id).map((line) => h("p.dim", {}, line)),
    ]),
    directory && h("p.dim", {}, `Working directory: ${directory}`),
  );
}

/** @param {Job} job */
export function attemptsSection(job) {
  const items = job.ops.flatMap((op) => [
    ...op.history.map((attempt) => attemptItem(job, op, attempt)),
    op.result !== null &&
      h(
        "li",
        {},
        h(
          "div",
          {},
          h("b", {}, job.ops.length > 1 ? `Result of step ${op.index + 1}` : "Result"),
          jsonBlock(op.result),
        ),
      ),
  ]);
  return (
    items.some(Boolean) &&
    h("section", { "data-key": "attempts" }, h("h3", {}, "Attempts"), h("ul.attempts", {}, items))
  );
}

/**
 * Returns the IDs of the jobs that this job submitted. An op's result lists each accepted job as `[true, ID]`.
 * @param {Job} job
 * @returns {number[]}
 */
export function childIds(job) {
  const entries = job.ops.flatMap(({ result }) => (Array.isArray(result?.jobs) ? result.jobs : []));
  return entries.filter((entry) => entry?.[0] === true && Number.isInteger(entry[1])).map((entry) => entry[1]);
}

/**
 * @param {Job} job
 * @param {Job[]} children
 */
export function childrenSection(job, children) {
  return (
    children.length > 0 &&
    h(
      "section",
      { "data-key": "children" },
      h("h3", {}, `Submitted jobs (${digits(childIds(job).length)})`),
      h(
        "ul.attempts",
        {},
        children.map((child) => h("li", {}, statusBadge(child), jobLink(child))),
      ),
    )
  );
}

/** @param {Job} job */
export function detailsSection(job) {
  /** @type {Record<string, Content>} */
  const facts = {
    Queue: h("a", { href: href("jobs", { queue: job.queue }) }, job.queue),
    Groups:
      job.groups.length > 0 &&
      joined(
        job.groups.map((group) => h("a", { href: href("jobs", { group }) }, group)),
        ", ",
      ),
    Priority: plain(job.priority),
    Limits: job.limits.join(", "),
    Resources: [...(job.needs ? describeNeeds(job.needs) : []), ...requestedResources(job)].join(", "),
    Tenant:
      job.tenant !== null &&
      job.tenant !== "anonymous" &&
      h("a", { href: href("jobs", { tenant: job.tenant }) }, job.tenant),
    "Failure limit": job.max_fails !== null && `${count(job.max_fails, "failure")} per group`,
    Retries: job.retries > 0 && `${job.retries_left} of ${job.retries} left`,
    Worker: job.worker,
    "Submitted by": job.submitted_by !== "anonymous" && job.submitted_by,
    "Parent job": job.parent !== null && h("a", { href: jobHref(job.parent) }, String(job.parent)),
    "Unique key": job.unique,
    Comment: job.comment,
    Metadata: job.meta !== null && jsonBlock(job.meta),
    Checkpoint: job.checkpoint !== null && jsonBlock(job.checkpoint),
  };
  const entries = Object.entries(facts).filter(([, value]) => value);
  return h(
    "section",
    { "data-key": "details" },
    h("h3", {}, "Details"),
    h(
      "dl",
      {},
      entries.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
    ),
    h("details", {}, h("summary", {}, "Raw JSON"), jsonBlock(job)),
  );
}

/**
 * @param {Job} job
 * @param {Why} why
 * @returns {Content[]}
 */
function waitLines(job, why) {
  // Without any reason, the explanation begins by saying that the job is ready.
  if (why.wait_reasons.length === 0) return why.explanation.slice(0, 1).map(capitalize);
  return why.wait_reasons
    .filter(({ code }) => !SHOWN_ELSEWHERE.includes(code))
    .map((reason) => [describeWaitReason(reason, job)].flat())
    .map(([first, ...rest]) => [typeof first === "string" ? sentence(capitalize(first)) : first, rest]);
}

/** @param {Resources} resources */
function describeNeeds({ cores, ram_mb: ramMb, disk_mb: diskMb }) {
  const parts = [
    number(cores) > 0 && count(number(cores), "core"),
    ramMb && `${memory(ramMb)} of memory`,
    diskMb && `${memory(diskMb)} of disk`,
  ];
  return parts.filter(Boolean);
}

/** @param {unknown} value */
function jsonBlock(value) {
  return h("pre", { tabindex: "0" }, typeof value === "string" ? plain(value) : jsonText(value));
}

/**
 * @param {Job} job
 * @param {Op} op
 * @param {Attempt} attempt
 */
function attemptItem(job, op, attempt) {
  // An interruption, such as a leader change, does not count as an attempt and has no number.
  const name = [
    job.ops.length > 1 && `step ${op.index + 1}`,
    attempt.attempt ? `attempt ${attempt.attempt}` : "not counted",
  ];
  const status = attempt.fail_reason ? "failed" : "succeeded";
  const facts = [
    attempt.process_started === false ? "did not start" : attempt.wall_ms !== null && duration(number(attempt.wall_ms)),
    attempt.peak_ram_mb ? memory(attempt.peak_ram_mb) : null,
    attempt.host ?? attempt.worker,
    when(attempt.ended_at ?? attempt.started_at),
  ];
  const error = !["signal", "interrupted"].includes(attempt.fail_reason ?? "") && attempt.error;
  // The output section shows only the latest step.
  const outputs = job.ops.length > 1 ? [attempt.stdout, attempt.stderr] : [];
  return h(
    `li.${status}`,
    {},
    icon(status),
    h(
      "div",
      {},
      h("b", {}, capitalize(name.filter(Boolean).join(", "))),
      `: ${attempt.fail_reason ? failureCause(attempt) : "succeeded"}`,
      h("p.dim", {}, joined(facts)),
      [error, ...outputs].map((text) => text && outputBlock(text)),
    ),
  );
}
