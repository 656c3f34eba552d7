// The panel that shows one job: its state, actions, input, result, dependencies, output and attempts.

import { ask, now, plain, Refusal } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { emptyState, joined } from "../shared/controls.js";
import { dependencyGraph } from "./dependency-graph.js";
import { duration, h, refreshSoon, when } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { changeButton, jobButtons, rerun } from "../jobs/job-actions.js";
import { JobAttempts } from "./job-attempts.js";
import { editJob, editLabel, editResources } from "./job-edit.js";
import { JobOutput } from "./job-output.js";
import { BRIEF_FIELDS, fetchJobs } from "../shared/job-queries.js";
import {
  childIds,
  childrenSection,
  detailsSection,
  explanation,
  handoverCallout,
  inputSection,
  parametersSection,
  resultSection,
} from "./job-sections.js";
import { continuationOf, isFinished, isPending, isRunning, jobBadge } from "../shared/job-state.js";
import { stepsSection } from "./job-steps.js";
import { bar, runsSince } from "../shared/progress.js";
import { render } from "../shared/render.js";
import { findRootCause, rootCauseCallout } from "./root-cause.js";
import { currentRoute, href, jobHref } from "../shared/routes.js";
import { fetchWorkflow } from "./step-queries.js";
import { limitsOf, memoryTaken, runTime } from "../shared/usage.js";
import { evictButton } from "../workers/worker-eviction.js";
import { fetchLateWorker, workerWarning } from "../workers/worker-status.js";

const MAX_CHILDREN = 100;

/**
 * What the panel reads in addition to the job.
 * @typedef {object} Related
 * @property {Why | null} [why]
 * @property {JobGraph} [graph]
 * @property {import("./root-cause.js").RootCause | null} [rootCause]
 * @property {Workflow | null} [workflow]
 * @property {Workflow | null} [earlierSteps] The job's own steps, if it has continued.
 * @property {Job} [latest] The latest job of a workflow that has continued. The panel shows its state and its steps.
 * @property {RegisteredWorker} [lateWorker] The job's worker, if it is unresponsive.
 */

export class JobPanel {
  #header = h("header");
  #summary = h("div", {}, h("p.loading", { role: "status" }, "Loading…"));
  #children = h("div");
  #attempts = new JobAttempts();
  #details = h("div");
  #output;
  /** @type {Related} */
  #related = {};
  /** @type {JobState | null} */
  #shownState = null;
  /** @type {QueryCache<JobGraph>} */
  #graph = new QueryCache();
  /** @type {QueryCache<Workflow | null>} */
  #workflow = new QueryCache();
  /** @type {number | null} The version of the job whose output is shown. */
  #outputVersion = null;

  /** @param {number} id */
  constructor(id) {
    this.id = id;
    this.#output = new JobOutput(id);
    this.node = h(
      "section.panel",
      { "aria-label": `Job ${id}`, tabindex: "-1" },
      this.#header,
      this.#summary,
      this.#output.node,
      this.#children,
      this.#attempts.node,
      this.#details,
    );
    this.#renderHeader(null);
  }

  async refresh() {
    const job = await fetchJob(this.id);
    for (const section of [this.#output.node, this.#children, this.#attempts.node, this.#details])
      section.hidden = !job;
    if (!job) {
      this.#renderHeader(null);
      render(
        this.#summary,
        emptyState("search", `Job ${this.id} does not exist`, h("p", {}, "The job may have been deleted.")),
      );
      return;
    }

    const latest = await fetchLatestContinuation(job);
    const current = latest ?? job;
    if (current.state !== this.#shownState) Object.assign(this.#related, { why: null, rootCause: null });
    this.#shownState = current.state;
    this.#related.latest = latest;

    // The job appears first, and each further response adds to it.
    this.#renderHeader(job);
    this.#renderSummary(job);
    this.#attempts.render(job);
    render(this.#details, detailsSection(job));
    await Promise.all([this.#refreshDependencies(job, current), this.#refreshProgress(job, current)]);
  }

  /**
   * @param {Job} job
   * @param {Job} current
   */
  async #refreshDependencies(job, current) {
    const [why, graph] = await Promise.all([
      fetchWhy(current),
      this.#graph.get(String(current.version), () => ask(`/v1/jobs/${job.id}/graph`)),
    ]);
    Object.assign(this.#related, { why, graph, rootCause: await findRootCause(current, why, graph) });
    this.#renderSummary(job);
  }

  /**
   * @param {Job} job
   * @param {Job} current
   */
  async #refreshProgress(job, current) {
    const [workflow, earlierSteps, children, lateWorker] = await Promise.all([
      this.#workflow.get(`${current.id} ${current.version}`, () => fetchWorkflow(current)),
      job === current ? null : (this.#related.earlierSteps ?? fetchWorkflow(job)),
      fetchJobs(childIds(job).slice(0, MAX_CHILDREN), BRIEF_FIELDS),
      fetchLateWorker(current),
      (isRunning(job) || job.version !== this.#outputVersion) && this.#output.refresh(job),
    ]);
    this.#outputVersion = job.version;
    Object.assign(this.#related, { workflow, earlierSteps, lateWorker });
    this.#renderSummary(job);
    render(this.#children, childrenSection(job, children));
  }

  /** @param {Job} job */
  #renderSummary(job) {
    const { why = null, graph, rootCause, workflow, earlierSteps, lateWorker, latest } = this.#related;
    const current = latest ?? job;
    render(
      this.#summary,
      h("p.dim.milestones", {}, joined(timeline(job, this.#output.liveMemoryMb))),
      h("div.actions", { role: "group", "aria-label": "Actions" }, panelActions(current, job)),
      isRunning(job) && bar(job),
      // The ETA of a bar assumes that the job is running, and a suspended workflow is not.
      isPending(job) && job.step_count > 0 && bar({ ...job, run_started_at: now() }),
      lateWorker && h("div.callout.failed", {}, h("p", {}, workerWarning(lateWorker)), evictButton(lateWorker)),
      handoverCallout(job, latest),
      explanation(current, why),
      rootCause && rootCauseCallout(current, rootCause),
      workflow && stepsSection(current, workflow, latest ? `Steps of job ${latest.id}` : "Steps"),
      earlierSteps && stepsSection(job, earlierSteps, `Steps of job ${job.id}`),
      graph && dependencyGraph(job, graph),
      inputSection(job),
      parametersSection(job),
      resultSection(current),
    );
  }

  /** @param {Job | null} job */
  #renderHeader(job) {
    // The filters of the list can change while the panel is open, so the URL is computed on click.
    const close = () => {
      location.hash = href("jobs", Object.fromEntries(currentRoute().query));
    };
    render(
      this.#header,
      h("h2", {}, `Job ${this.id}`, job?.name && ` · ${plain(job.name)}`),
      job && jobBadge(this.#related.latest ?? job),
      h(
        "button.icon-button",
        { type: "button", "aria-label": "Close job", title: "Close (Esc)", onclick: close, "data-key": "close" },
        icon("close"),
      ),
    );
  }
}

/**
 * @param {number} id
 * @returns {Promise<Job | null>}
 */
async function fetchJob(id) {
  try {
    // This read comes first, so that a job that continues in between does not look replaced.
    const isCurrent = (await fetchJobs([id], "id", { members: "current" })).length > 0;
    /** @type {Job} */
    const job = await ask(`/v1/jobs/${id}`);
    const isReplaced = !job.continued_as && (!isCurrent || (await isReplacedSuccess(job)));
    return isReplaced ? { ...job, isReplaced } : job;
  } catch (error) {
    if (error instanceof Refusal && error.code === "not_found") return null;
    throw error;
  }
}

/**
 * Only a group's list omits a replaced job that has succeeded.
 * @param {Job} job
 */
async function isReplacedSuccess({ id, state, groups: [group] }) {
  if (state !== "succeeded" || !group) return false;
  /** @param {string} members */
  const isListed = async (members) => (await fetchJobs([id], "id", { group, members })).length > 0;
  // The name can also mean another user's group, which never had the job.
  return !(await isListed("current")) && isListed("all");
}

/**
 * Returns `undefined` if the job has not continued, or if the workflow's latest job was deleted.
 * @param {Job} job
 * @returns {Promise<Job | undefined>}
 */
async function fetchLatestContinuation(job) {
  const id = continuationOf(job);
  const next = id && (await fetchJob(id));
  if (!next) return undefined;
  return continuationOf(next) ? fetchLatestContinuation(next) : next;
}

/**
 * Returns `null` if the job is not waiting, or if its status changed after the job was read.
 * @param {Job} job
 */
async function fetchWhy(job) {
  if (isFinished(job) || isRunning(job) || job.suspended === "failed") return null;
  /** @type {Why} */
  const why = await ask(`/v1/jobs/${job.id}/why`);
  return why.status === job.status ? why : null;
}

/**
 * @param {Job} job
 * @param {number | undefined} liveMemoryMb
 * @returns {Content[]}
 */
function timeline(job, liveMemoryMb) {
  const parent = job.parent !== null && [" by ", h("a", { href: jobHref(job.parent) }, `job ${job.parent}`)];
  const submitted = ["Submitted ", when(job.received_at), parent];
  if (isRunning(job)) {
    const limits = limitsOf(job);
    const memory = memoryTaken(job, limits, liveMemoryMb);
    const verb = job.lease_phase === "canceling" ? "stopping after " : "running for ";
    return [submitted, runsSince(job) !== null && [verb, runTime(job, limits)], memory && [memory, " memory"]];
  }
  const ms = totalRunMs(job);
  const hasRun = !isPending(job) && runsSince(job) !== null;
  return [
    submitted,
    hasRun && ["started ", when(job.step_count > 0 ? job.started_at : runsSince(job))],
    job.failed_at !== null
      ? ["failed ", when(job.failed_at)]
      : job.ended_at !== null && ["finished ", when(job.ended_at)],
    hasRun && ms !== null && `ran for ${duration(ms)}`,
  ];
}

/**
 * A workflow spreads its work over many runs, so its time counts from its first start.
 * @param {Job} job
 */
function totalRunMs(job) {
  const end = job.ended_at ?? job.failed_at;
  return job.step_count > 0 && end !== null && job.started_at !== null ? end - job.started_at : job.run_ms;
}

/**
 * @param {Job} job
 * @param {Job} opened The job that the user has opened, whose spec a rerun starts from.
 */
function panelActions(job, opened) {
  const stopAfterStep = async () => {
    await ask(`/v1/jobs/${job.id}/cancel`, "POST", { after_op: true });
    refreshSoon();
  };
  const edit = editLabel(job);
  return [
    jobButtons(job),
    isFinished(job) && changeButton([job], "Rerun", () => rerun(opened), { icon: "plus" }),
    edit && changeButton([job], edit, () => editJob(job), { icon: "edit" }),
    job.status === "running" &&
      job.ops.length > 1 &&
      changeButton([job], "Cancel after this op", stopAfterStep, { kind: "danger" }),
    (job.needs !== null || Object.keys(job.resources).length > 0) &&
      !isFinished(job) &&
      !isRunning(job) &&
      changeButton([job], "Edit resources", () => editResources(job), { icon: "edit" }),
  ];
}
