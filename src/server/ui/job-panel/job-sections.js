// The sections of the job panel that depend only on the job's own record.

import { number, plain } from "../shared/api.js";
import { capitalize, joined } from "../shared/controls.js";
import { coming, command, count, digits, duration, h, memory, sentence } from "../shared/dom.js";
import { isFinished, jobBadge, toneOf } from "../shared/job-state.js";
import { describeGpus, errorLine, failureCause, isCommand, jobLink } from "../shared/job-text.js";
import { jsonBlock } from "../shared/json-view.js";
import { requestedResources } from "../shared/named-resources.js";
import { files } from "./output.js";
import { href, jobHref, queueHref } from "../shared/routes.js";
import { describeWaitReason, MAX_FAILS_SOURCE } from "../shared/wait-reasons.js";

/** Wait reasons that the panel already shows as a time, a root cause or part of another reason. */
const SHOWN_ELSEWHERE = ["delay", "start_time", "dependency", "max_fails"];

/**
 * Explains why the job failed, was canceled or is waiting.
 * @param {Job} job
 * @param {Why | null} why
 */
export function explanation(job, why) {
  const { state } = job;
  const hasFailed = Boolean(job.fail_reason) && ["failed", "retrying", "canceled"].includes(state);
  const reason = job.reasons.at(-1);
  const showsReason =
    reason && reason.source !== MAX_FAILS_SOURCE && !job.replaced_by && (state === "on_hold" || state === "canceled");
  const lines = [
    hasFailed && errorLine(job) && h("code", {}, errorLine(job)),
    hasFailed && job.process_started === false && "The command did not start.",
    job.replaced_by !== null && [
      "Replaced by ",
      h("a", { href: jobHref(job.replaced_by) }, `job ${job.replaced_by}`),
      ".",
    ],
    job.ready_at !== null && [state === "retrying" ? "Retries " : "Starts ", coming(job.ready_at), "."],
    Boolean(job.expires_at) && ["Unless it starts, it expires ", coming(job.expires_at), "."],
    ...(why ? waitLines(job, why) : []),
    showsReason &&
      (reason.source === "dependency"
        ? "A dependency did not have the required outcome."
        : `Reason: ${reason.text} (${reason.source})`),
  ].filter(Boolean);
  if (!hasFailed && lines.length === 0) return null;
  const title = isFinished(job) ? "Why the job was canceled" : "Why the job is waiting";
  return h(
    `div.callout.${toneOf(state)}`,
    { "data-key": "explanation" },
    h("h3", {}, hasFailed ? `${state === "failed" ? "Failed" : "Last attempt"}: ${failureCause(job)}` : title),
    lines.map((line) => h("p", {}, line)),
  );
}

/**
 * Links to the job that has taken over this job's work, its signals or its failure.
 * @param {Job} job
 * @param {Job | undefined} latest The latest job of a workflow that has continued.
 */
export function handoverCallout(job, latest) {
  /** @type {(text: string, id: number, more?: Content) => Content} */
  const callout = (text, id, more) =>
    h(
      "div.callout.canceled",
      { "data-key": "handover" },
      h("p", {}, text, h("a", { href: jobHref(id) }, `job ${id}`), "."),
      more,
    );

  if (job.continued_as) {
    const current = latest && [
      "The state, the steps and the actions are those of the workflow's latest job: ",
      jobLink(latest),
      " ",
      jobBadge(latest),
    ];
    return callout("Continued as ", job.continued_as, current && h("p", {}, current));
  }
  if (job.isReplaced && !job.replaced_by) {
    const text = "This job no longer counts, because a rerun or a resubmission has replaced or pruned it.";
    return h("div.callout.canceled", { "data-key": "handover" }, h("p", {}, text));
  }
  if (job.successor) return callout("Unread signals were handed over to ", job.successor);
  return job.failure_owner ? callout("This failure was received by the parent, ", job.failure_owner) : null;
}

/**
 * Shows what the job runs: its commands, or the arguments of an application job.
 * @param {Job} job
 */
export function inputSection(job) {
  const { ops } = job;
  const hasOnlyCommands = ops.every(({ kind }) => isCommand(kind));
  const directory = isCommand(ops[0].kind) && ops[0].args?.cwd;
  const title = hasOnlyCommands ? (ops.length > 1 ? "Commands" : "Command") : "Arguments";
  return h(
    "section",
    { "data-key": "input" },
    h("h3", {}, title),
    ops.map((op) =>
      isCommand(op.kind)
        ? [h("pre.command", { tabindex: "0" }, command(op)), files(op, job.id).map((line) => h("p.dim", {}, line))]
        : [ops.length > 1 && h("p.dim", {}, `Op ${op.index}: ${op.kind}`), callInput(op)],
    ),
    directory && h("p.dim", {}, `Working directory: ${directory}`),
  );
}

/**
 * Shows the arguments of a Python function without the envelope in which the client submits them.
 * @param {Op} op
 */
function callInput({ kind, body, args }) {
  const call = /** @type {{ function?: unknown, args?: unknown, kwargs?: unknown } | null | undefined} */ (args);
  if (kind.split(":")[0] !== "python" || typeof call?.function !== "string") return jsonBlock(body ?? args ?? null);
  const hasPositional = Object.keys(call.args ?? []).length > 0;
  const hasKeywords = Object.keys(call.kwargs ?? {}).length > 0;
  return [
    h("p.dim", {}, `Function ${call.function}${hasPositional || hasKeywords ? "" : ", without arguments"}`),
    hasPositional && jsonBlock(call.args),
    hasKeywords && [h("p.dim", {}, "Keyword arguments"), jsonBlock(call.kwargs)],
  ];
}

/** @param {Job} job */
export function parametersSection({ params }) {
  const entries = Object.entries(params ?? {});
  return (
    entries.length > 0 &&
    h(
      "section",
      { "data-key": "parameters" },
      h("h3", {}, "Parameters"),
      h(
        "dl",
        {},
        entries.map(([name, value]) => [h("dt", {}, name), h("dd", {}, h("code", {}, plain(value)))]),
      ),
    )
  );
}

/** @param {Job} job */
export function resultSection({ ops }) {
  const results = ops
    .filter(({ result }) => result !== null)
    .map((op) => [ops.length > 1 && h("p.dim", {}, `Op ${op.index}`), jsonBlock(op.result)]);
  return results.length > 0 && h("section", { "data-key": "result" }, h("h3", {}, "Result"), results);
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
        children.map((child) => h("li", {}, jobBadge(child), jobLink(child))),
      ),
    )
  );
}

/** @param {Job} job */
export function detailsSection(job) {
  const record = Object.fromEntries(Object.entries(job).filter(([name]) => name !== "isReplaced"));
  /** @type {Record<string, Content>} */
  const facts = {
    Queue: h("a", { href: queueHref(job.queue) }, job.queue),
    Kind: !isCommand(job.kind) && job.kind,
    Index: job.index !== null && plain(job.index),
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
    "Time limit": job.timeout_s !== null && duration(number(job.timeout_s) * 1000),
    "Start within": Number.isFinite(job.expire_ms) && duration(job.expire_ms),
    "Failure limit": job.max_fails !== null && `${count(job.max_fails, "failure")} per group`,
    Retries: job.retries > 0 && `${job.retries_left} of ${job.retries} left`,
    Worker: job.worker && joined([job.worker, describeGpus(job.gpus)]),
    "Submitted by": job.submitted_by !== "anonymous" && job.submitted_by,
    "Parent job": job.parent !== null && h("a", { href: jobHref(job.parent) }, String(job.parent)),
    Key: job.key,
    "Unique key": !job.key && job.unique,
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
    h("details", {}, h("summary", {}, "Raw JSON"), jsonBlock(record)),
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
    .map((reason) => [describeWaitReason(reason, job), holdersLink(reason)].flat())
    .map(([first, ...rest]) => [typeof first === "string" ? sentence(capitalize(first)) : first, rest]);
}

/**
 * Links to the running jobs of a full limit group.
 * @param {WaitReason} reason
 * @returns {Content[]}
 */
function holdersLink({ code, limit, max }) {
  if (code !== "limit_full" || !max) return [];
  const query = { state: "running", q: `limits = ${JSON.stringify(limit)}` };
  return [" ", h("a", { href: href("jobs", query) }, "Show the jobs that hold it")];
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
