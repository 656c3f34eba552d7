// The cells that describe a job in a list.

import { plain } from "../shared/api.js";
import { coming, h } from "../shared/dom.js";
import { continuationOf } from "../shared/job-state.js";
import { failureSummary } from "../shared/job-text.js";
import { requestedResources } from "../shared/named-resources.js";
import { bar } from "../shared/progress.js";
import { describeWaitReason } from "../shared/wait-reasons.js";

const MAX_NAMED_BLOCKERS = 3;

/**
 * Returns the job's name, index, named resources and title.
 * @param {Job} job
 */
export function jobTitle(job) {
  const name = job.name ? plain(job.name) : job.key && job.index === null ? plain(job.key) : "";
  const title = job.title ?? "";
  // An application job is named after its function, such as `tasks:send_mail` for `send_mail("ann")`.
  const repeatsName = name === title || (title.indexOf("(") > 0 && name.endsWith(title.split("(")[0]));
  return [
    name && !repeatsName && h("b", {}, `${name} `),
    job.index !== null && [h("span.tag.resource", { title: "Index" }, `#${plain(job.index)}`), " "],
    requestedResources(job).map((text) => [h("span.tag.resource", {}, text), " "]),
    h("code", { title }, title),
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
  switch (job.state) {
    case "running":
      if (workerWarning) return h("span.error-text", {}, workerWarning);
      if (job.lease_phase === "prefetched") return `starts on ${job.worker} when a slot is free`;
      return job.lease_phase === "canceling" ? `stopping on ${job.worker}` : (bar(job) ?? `on ${job.worker}`);
    case "failed":
      return failure && h("span.error-text", { title: failure }, failure);
    case "canceled":
      return job.replaced_by ? `replaced by job ${job.replaced_by}` : failure;
    case "succeeded":
      return job.continued_as ? `continued as job ${continuationOf(job)}` : null;
    case "retrying":
      return [
        job.ready_at !== null && ["retries ", coming(job.ready_at), " · "],
        h("span.retry-text", { title: failure }, failure),
      ];
    default:
      return waitReason(job) || position;
  }
}

/** @param {Job} job */
function waitReason(job) {
  if (job.state !== "on_hold" && job.ready_at) return ["starts ", coming(job.ready_at)];
  if (job.status === "blocked" && job.blocked_by.length > 0) {
    const names = job.blocked_by
      .slice(0, MAX_NAMED_BLOCKERS)
      .map(({ id, status }) => (status === "buried" ? `${id} (needs attention)` : id));
    return `waiting for job ${names.join(", ")}${job.blocked_by.length > MAX_NAMED_BLOCKERS ? ", …" : ""}`;
  }
  return job.wait_reasons.length > 0 && describeWaitReason(job.wait_reasons[0], job);
}
