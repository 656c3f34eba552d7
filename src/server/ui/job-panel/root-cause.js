// Follows a job's dependencies and children to the job that is ultimately responsible for its state.

import { DEPENDENCY_FIELDS, endedByDependency } from "../jobs/dependencies.js";
import { count, h } from "../shared/dom.js";
import { ACTIONS, changeButton, runAction } from "../jobs/job-actions.js";
import { fetchJobs, fetchWithReplaced, idsOf } from "../shared/job-queries.js";
import { continuationOf, isFinished, stateLabel, toneOf } from "../shared/job-state.js";
import { failureSummary, jobLink, jobName } from "../shared/job-text.js";
import { href } from "../shared/routes.js";
import { describeWaitReason } from "../shared/wait-reasons.js";

const FIELDS = `${DEPENDENCY_FIELDS},kind,exit_code,error_line,signal,max_fails,wait_reasons,groups`;
const MAX_NAMED_STEPS = 4;
/** The server reports at most this many members of the awaited groups, so a list of this length can be incomplete. */
const MAX_REPORTED_MEMBERS = 10;

/**
 * How each state ends the explanation. The states that need the user's attention come first.
 * @type {Record<JobState, string>}
 */
const OUTCOMES = {
  failed: "failed",
  on_hold: "is on hold",
  canceled: "was canceled",
  succeeded: "succeeded",
  retrying: "is retrying",
  scheduled: "is scheduled",
  waiting: "is waiting",
  running: "is running",
};

/**
 * @typedef {object} RootCause
 * @property {Job[]} path The known jobs from the first dependency to the most important root cause.
 * @property {boolean} isIndirect Whether the path omits jobs.
 * @property {boolean} isPartial Whether `roots` may lack some jobs.
 * @property {Job[]} roots The jobs to repair. For a root cause that was replaced, that is its dependent.
 */

/**
 * @param {Job} job
 * @param {Why | null} why
 * @param {JobGraph} graph
 * @returns {Promise<RootCause | null>}
 */
export async function findRootCause(job, why, graph) {
  if (endedByDependency(job)) return traceFinishedJob(job, graph);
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
  return { path: [roots[0]], isIndirect: !isDirect, isPartial: roots.length >= MAX_REPORTED_MEMBERS, roots };
}

/**
 * @param {Job} job
 * @param {RootCause} cause
 */
export function rootCauseCallout(job, { path, isIndirect, isPartial, roots }) {
  const root = path[path.length - 1];
  const { state } = root;
  const relation = isFinished(job) ? "depends on" : "is waiting for";
  const indirectRelation = isFinished(job) ? "indirectly depends on" : "is indirectly waiting for";
  const steps = path.map((step, index) => [index > 0 && `, which ${relation} `, jobLink(step)]);
  const waitReason =
    state !== "running" && root.wait_reasons.length > 0 && describeWaitReason(root.wait_reasons[0], root);
  const detail = state === "failed" || state === "retrying" ? failureSummary(root) : waitReason;

  const action = state === "on_hold" ? ACTIONS.unhold : ACTIONS.retry;
  const fixable = roots.filter(action.appliesTo);
  const label = `${action.label} ${fixable.length === 1 ? jobName(fixable[0]) : count(fixable.length, "job")}`;
  return h(
    `div.callout.${toneOf(state)}`,
    { "data-key": "root-cause" },
    h("h3", {}, "Root cause"),
    h(
      "p",
      {},
      `This job ${isIndirect ? indirectRelation : relation} `,
      steps,
      `, which ${OUTCOMES[state]}${root.isReplaced ? " and was replaced" : ""}.`,
    ),
    detail && h("p", {}, h("code", {}, detail)),
    fixable.length > 0 &&
      (isPartial
        ? similarJobsLink(fixable[0])
        : changeButton(fixable, label, () => runAction(action, { among: idsOf(fixable).join() }), action)),
  );
}

/**
 * Leads to the list, whose actions cover all matching jobs. The group's own action could mean a later batch.
 * @param {Job} root
 */
function similarJobsLink({ state, groups: [group] }) {
  const text = `Show all ${stateLabel(state)} jobs${group ? ` of ${group}` : ""}`;
  return h("p", {}, "There may be more root causes. ", h("a", { href: href("jobs", { state, group }) }, text));
}

/**
 * The server reports root causes only for unfinished jobs.
 * @param {Job} job
 * @param {JobGraph} graph
 * @returns {Promise<RootCause | null>}
 */
async function traceFinishedJob(job, graph) {
  const finished = new Map(graph.jobs.filter(isFinished).map(({ id, status }) => [id, status]));
  const unmet = graph.edges.filter(({ from, accept }) => {
    const status = finished.get(from);
    return status && !(accept.length > 0 ? accept : ["success", "error"]).includes(status);
  });
  const candidates = await fetchLatestJobs([...new Set(unmet.map(({ from }) => from))]);
  /** @type {(dependent: Job) => Job[]} The jobs that made a job finish without running. */
  const causesOf = (dependent) => {
    const edges =
      endedByDependency(dependent) && !dependent.isReplaced ? unmet.filter(({ to }) => to === dependent.id) : [];
    return edges.flatMap(({ from }) => candidates.get(from) ?? []);
  };
  /** @type {Map<number, Job>} The job through which the search reached each dependency. */
  const dependentOf = new Map();
  /** @type {Job[]} */
  const roots = [];
  const pending = [job];
  for (const dependent of pending) {
    const causes = causesOf(dependent);
    if (causes.length === 0 && dependent !== job) roots.push(dependent);
    for (const cause of causes.filter(({ id }) => !dependentOf.has(id) && id !== job.id)) {
      dependentOf.set(cause.id, dependent);
      pending.push(cause);
    }
  }
  const order = Object.keys(OUTCOMES);
  roots.sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state));
  const path = [];
  for (let step = roots.at(0); step && step !== job; step = dependentOf.get(step.id)) path.unshift(step);
  if (path.length === 0) return null;
  const isIndirect = path.length > MAX_NAMED_STEPS;

  // A retried dependent receives the replacement's outcome.
  const repairs = roots.flatMap((root) => {
    if (root.isReplaced) return dependentOf.get(root.id) ?? [];
    return endedByDependency(root) ? [] : root;
  });
  const isPartial = Boolean(graph.truncated) && repairs.length > 1;
  return { path: isIndirect ? path.slice(-1) : path, isIndirect, isPartial, roots: [...new Set(repairs)] };
}

/**
 * Returns the job whose outcome counts for each ID, which for a workflow that has continued is its latest job.
 * @param {number[]} ids
 */
async function fetchLatestJobs(ids) {
  const latestIds = new Map((await fetchJobs(ids, "id,status")).map((job) => [job.id, continuationOf(job) ?? job.id]));
  const jobs = await fetchWithReplaced([...new Set(latestIds.values())], FIELDS);
  return new Map([...latestIds].map(([id, latestId]) => [id, jobs.find((job) => job.id === latestId)]));
}
