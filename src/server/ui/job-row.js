// The cells that describe a job in a list.

import { plain } from "./api.js";
import { coming, h, shorten } from "./dom.js";
import { statusOf } from "./job-status.js";
import { commandLine, failureSummary } from "./job-text.js";
import { requestedResources } from "./named-resources.js";
import { bar } from "./progress.js";
import { describeWaitReason } from "./wait-reasons.js";

const MAX_COMMAND_LENGTH = 160;
const MAX_NAMED_BLOCKERS = 3;

/**
 * Returns the job's name, named resources and command.
 * @param {Job} job
 */
export function jobTitle(job) {
  const line = job.ops.length > 0 ? commandLine(job.ops) : "";
  return [
    job.name && h("b", {}, `${plain(job.name)} `),
    requestedResources(job).map((text) => [h("span.tag.resource", {}, text), " "]),
    h("code", { title: line.slice(0, 2000) }, shorten(line, MAX_COMMAND_LENGTH)),
  ];
}

/**
 * Returns why the job failed, how far it is, or why it is waiting.
 * @param {Job} job
 * @param {{ position: string, workerWarning: string | undefined }} context
 * @returns {Content}
 */
export function jobDetails(job, { position, workerWarning }) {
  const failure = job.fail_reason && failureSummary(job);
  switch (statusOf(job)) {
    case "running":
      if (workerWarning) return h("span.error-text", {}, workerWarning);
      if (job.lease_phase === "prefetched") return `starts on ${job.worker} when a slot is free`;
      return job.lease_phase === "canceling" ? `stopping on ${job.worker}` : (bar(job) ?? `on ${job.worker}`);
    case "failed":
      return failure && h("span.error-text", { title: failure }, failure);
    case "canceled":
      return job.replaced_by ? `replaced by job ${job.replaced_by}` : failure;
    case "succeeded":
      return null;
    default:
      return waitReason(job) || position;
  }
}

/** @param {Job} job */
function waitReason(job) {
  if (job.status === "delayed" && job.ready_at) {
    return job.fail_reason
      ? ["retries ", coming(job.ready_at), ` · ${failureSummary(job)}`]
      : ["starts ", coming(job.ready_at)];
  }
  if (job.status === "blocked" && job.blocked_by.length > 0) {
    const names = job.blocked_by
      .slice(0, MAX_NAMED_BLOCKERS)
      .map(({ id, status }) => (status === "buried" ? `${id} (needs attention)` : id));
    return `waiting for job ${names.join(", ")}${job.blocked_by.length > MAX_NAMED_BLOCKERS ? ", …" : ""}`;
  }
  return job.wait_reasons.length > 0 && describeWaitReason(job.wait_reasons[0], job);
}
