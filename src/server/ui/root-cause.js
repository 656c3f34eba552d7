// Follows a job's dependencies to the job that is ultimately responsible for its status.

import { button } from "./controls.js";
import { awaitedGroups, dependenciesOf, DEPENDENCY_FIELDS, endedByDependency } from "./dependencies.js";
import { count, h } from "./dom.js";
import { ACTIONS, runAction } from "./job-actions.js";
import { fetchJobs, fetchPage } from "./job-queries.js";
import { isFinished, statusOf } from "./job-status.js";
import { failureSummary, jobLink, jobName } from "./job-text.js";
import { describeWaitReason } from "./server-text.js";

const FIELDS = `${DEPENDENCY_FIELDS},kind,exit_code,error_line`;
const MAX_JOBS = 2000;
const MAX_GROUP_MEMBERS = 20;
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
 * @property {Job[]} path The jobs from the first dependency to the most important root cause.
 * @property {Job[]} roots All root causes.
 */

/**
 * @param {Job} job
 * @returns {Promise<RootCause | null>}
 */
export async function findRootCause(job) {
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
  return path.length > 0 ? { path, roots } : null;
}

/**
 * @param {Job} job
 * @param {RootCause} cause
 */
export function rootCauseCallout(job, { path, roots }) {
  const root = path[path.length - 1];
  const status = statusOf(root);
  const relation = isFinished(job) ? "depends on" : "is waiting for";
  const steps =
    path.length > MAX_NAMED_STEPS
      ? [jobLink(path[0]), `, which indirectly ${relation} `, jobLink(root)]
      : path.map((step, index) => [index > 0 && `, which ${relation} `, jobLink(step)]);
  const waitReason = status === "waiting" && root.held_by.length > 0 && describeWaitReason(root.held_by[0], root);
  const detail = status === "failed" ? failureSummary(root) : waitReason;

  const action = status === "on-hold" ? ACTIONS.unhold : ACTIONS.retry;
  const fixable = roots.filter(action.appliesTo);
  const label = `${action.label} ${fixable.length === 1 ? jobName(fixable[0]) : count(fixable.length, "job")}`;
  return h(
    `div.callout.${status}`,
    { "data-key": "root-cause" },
    h("h3", {}, "Root cause"),
    h("p", {}, `This job ${relation} `, steps, `, which ${OUTCOMES[status]}.`),
    detail && h("p", {}, h("code", {}, detail)),
    fixable.length > 0 && button(label, () => runAction(action, fixable), action),
  );
}

/**
 * Reads the jobs that directly block each job, or that caused the job to finish without running.
 * @param {Job[]} jobs
 * @returns {Promise<[Job, Job[]][]>}
 */
async function fetchCauses(jobs) {
  const ids = jobs.flatMap((job) =>
    (endedByDependency(job) ? dependenciesOf(job) : job.blocked_by).map(({ id }) => id),
  );
  const known = new Map((await fetchJobs([...new Set(ids)], FIELDS)).map((job) => [job.id, job]));
  return Promise.all(
    jobs.map(async (job) => {
      if (!endedByDependency(job))
        return [job, [...job.blocked_by.flatMap(({ id }) => known.get(id) ?? []), ...(await fetchGroupBlockers(job))]];
      const unmet = dependenciesOf(job).flatMap(({ id, accepts }) => {
        const dependency = known.get(id);
        return dependency && isFinished(dependency) && !accepts.includes(dependency.status) ? [dependency] : [];
      });
      return [job, unmet];
    }),
  );
}

/**
 * Reads the members of awaited groups that cannot finish by themselves. `blocked_by` omits group members.
 * @param {Job} job
 */
async function fetchGroupBlockers(job) {
  if (job.status !== "blocked") return [];
  const search = { status: "buried,blocked", filter: `id < ${job.id}`, limit: MAX_GROUP_MEMBERS, fields: FIELDS };
  const pages = await Promise.all(awaitedGroups(job).map((group) => fetchPage({ ...search, group })));
  return pages.flatMap((page) => page.jobs);
}
