// Follows a job's dependencies and children to the job that is ultimately responsible for its status.

import { button } from "./controls.js";
import { dependenciesOf, DEPENDENCY_FIELDS, endedByDependency } from "./dependencies.js";
import { count, h } from "./dom.js";
import { ACTIONS, runAction } from "./job-actions.js";
import { fetchJobs } from "./job-queries.js";
import { isFinished, statusOf } from "./job-status.js";
import { failureSummary, jobLink, jobName } from "./job-text.js";
import { describeWaitReason } from "./wait-reasons.js";

const FIELDS = `${DEPENDENCY_FIELDS},kind,exit_code,error_line,signal,max_fails,wait_reasons,parent`;
const MAX_JOBS = 2000;
const MAX_NAMED_STEPS = 4;

/**
 * How each status ends the explanation. The statuses that need the user's attention come first.
 * @type {Partial<Record<Status, string>>}
 */
const OUTCOMES = {
  failed: "failed",
  "on-hold": "is on hold",
  canceled: "was canceled",
  succeeded: "succeeded",
  waiting: "is waiting",
  running: "is running",
};

/**
 * @typedef {object} RootCause
 * @property {Job[]} path The known jobs from the first dependency to the most important root cause.
 * @property {boolean} isIndirect Whether the path omits jobs.
 * @property {Job[]} roots All root causes.
 */

/**
 * @param {Job} job
 * @param {Why | null} why
 * @returns {Promise<RootCause | null>}
 */
export async function findRootCause(job, why) {
  if (endedByDependency(job)) return traceFinishedJob(job);
  if (!why) return null;
  const known = await fetchJobs(
    why.root_causes.map(({ id }) => id),
    FIELDS,
  );
  const roots = why.root_causes.flatMap((cause) =>
    known.filter(({ id }) => id === cause.id).map((root) => ({ ...root, wait_reasons: cause.wait_reasons })),
  );
  if (roots.length === 0) return null;
  const isDirect = roots[0].parent === job.id || why.blocked_by.some(({ id }) => id === roots[0].id);
  return { path: [roots[0]], isIndirect: !isDirect, roots };
}

/**
 * @param {Job} job
 * @param {RootCause} cause
 */
export function rootCauseCallout(job, { path, isIndirect, roots }) {
  const root = path[path.length - 1];
  const status = statusOf(root);
  const relation = isFinished(job) ? "depends on" : "is waiting for";
  const indirectRelation = isFinished(job) ? "indirectly depends on" : "is indirectly waiting for";
  const steps = path.map((step, index) => [index > 0 && `, which ${relation} `, jobLink(step)]);
  const waitReason =
    status !== "running" && root.wait_reasons.length > 0 && describeWaitReason(root.wait_reasons[0], root);
  const detail = status === "failed" ? failureSummary(root) : waitReason;

  const action = status === "on-hold" ? ACTIONS.unhold : ACTIONS.retry;
  const fixable = roots.filter(action.appliesTo);
  const label = `${action.label} ${fixable.length === 1 ? jobName(fixable[0]) : count(fixable.length, "job")}`;
  return h(
    `div.callout.${status}`,
    { "data-key": "root-cause" },
    h("h3", {}, "Root cause"),
    h("p", {}, `This job ${isIndirect ? indirectRelation : relation} `, steps, `, which ${OUTCOMES[status]}.`),
    detail && h("p", {}, h("code", {}, detail)),
    fixable.length > 0 && button(label, () => runAction(action, fixable), action),
  );
}

/**
 * The server reports root causes only for unfinished jobs.
 * @param {Job} job
 * @returns {Promise<RootCause | null>}
 */
async function traceFinishedJob(job) {
  /** @type {Map<number, Job>} The job through which the search reached each dependency. */
  const dependentOf = new Map();
  /** @type {Job[]} */
  const roots = [];
  let frontier = [job];
  while (frontier.length > 0 && dependentOf.size < MAX_JOBS) {
    const level = await fetchCauses(frontier);
    frontier = [];
    for (const [dependent, causes] of level) {
      if (causes.length === 0 && dependent !== job) roots.push(dependent);
      for (const cause of causes.filter(({ id }) => !dependentOf.has(id) && id !== job.id)) {
        dependentOf.set(cause.id, dependent);
        frontier.push(cause);
      }
    }
  }
  const order = Object.keys(OUTCOMES);
  roots.sort((a, b) => order.indexOf(statusOf(a)) - order.indexOf(statusOf(b)));
  const path = [];
  for (let step = roots.at(0); step && step !== job; step = dependentOf.get(step.id)) path.unshift(step);
  if (path.length === 0) return null;
  const isIndirect = path.length > MAX_NAMED_STEPS;
  return { path: isIndirect ? path.slice(-1) : path, isIndirect, roots };
}

/**
 * Reads the jobs that caused each job to finish without running.
 * @param {Job[]} jobs
 * @returns {Promise<[Job, Job[]][]>}
 */
async function fetchCauses(jobs) {
  /** @param {Job} job */
  const candidatesOf = (job) => (endedByDependency(job) ? dependenciesOf(job) : []);
  const ids = jobs.flatMap(candidatesOf).map(({ id }) => id);
  const known = new Map((await fetchJobs([...new Set(ids)], FIELDS)).map((job) => [job.id, job]));
  return jobs.map((job) => [
    job,
    candidatesOf(job).flatMap(({ id, accepts }) => {
      const dependency = known.get(id);
      return dependency && isFinished(dependency) && !accepts.includes(dependency.status) ? [dependency] : [];
    }),
  ]);
}
