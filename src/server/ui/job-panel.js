// The panel that shows one job: its status, actions, steps, dependencies, output and attempts.

import { ask, number, plain, Refusal } from "./api.js";
import { QueryCache } from "./cache.js";
import { button, emptyState, joined } from "./controls.js";
import { dependencyGraph, loadPipeline } from "./dependency-graph.js";
import { duration, form, h, refreshSoon, typed, when } from "./dom.js";
import { icon } from "./icons.js";
import { actionButtons, rerun } from "./job-actions.js";
import { JobOutput } from "./job-output.js";
import { BRIEF_FIELDS, fetchJobs } from "./job-queries.js";
import {
  attemptsSection,
  childIds,
  childrenSection,
  commandSection,
  detailsSection,
  explanation,
} from "./job-sections.js";
import { isFinished, isRunning, isWaiting, statusBadge } from "./job-status.js";
import { fetchWorkflow, stepsSection } from "./job-steps.js";
import { GPU, requestedAmount } from "./named-resources.js";
import { bar, runsSince } from "./progress.js";
import { render } from "./render.js";
import { findRootCause, rootCauseCallout } from "./root-cause.js";
import { currentRoute, href, jobHref } from "./routes.js";
import { limitsOf, memoryTaken, runTime } from "./usage.js";
import { fetchWorkerWarnings } from "./worker-status.js";

const MAX_CHILDREN = 100;

export class JobPanel {
  #header = h("header");
  #summary = h("div", {}, h("p.loading", { role: "status" }, "Loading…"));
  #history = h("div");
  #output;
  /** @type {QueryCache<[import("./dependency-graph.js").Pipeline, import("./root-cause.js").RootCause | null]>} */
  #dependencies = new QueryCache();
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
      this.#history,
    );
    this.#renderHeader(null);
  }

  async refresh() {
    const job = await this.#fetchJob();
    this.#output.node.hidden = !job;
    if (!job) {
      this.#renderHeader(null);
      render(
        this.#summary,
        emptyState("search", `Job ${this.id} does not exist`, h("p", {}, "The job may have been deleted.")),
      );
      render(this.#history);
      return;
    }
    const why = await fetchWhy(job);
    const [[pipeline, rootCause], workflow, children, workerWarnings] = await Promise.all([
      this.#dependencies.get(String(job.version), () => Promise.all([loadPipeline(job), findRootCause(job, why)])),
      this.#workflow.get(String(job.version), () => fetchWorkflow(job)),
      fetchJobs(childIds(job).slice(0, MAX_CHILDREN), BRIEF_FIELDS),
      fetchWorkerWarnings([job]),
      (isRunning(job) || job.version !== this.#outputVersion) && this.#output.refresh(job),
    ]);
    this.#outputVersion = job.version;
    const workerWarning = workerWarnings.get(job.worker);
    this.#renderHeader(job);
    render(
      this.#summary,
      h("p.dim.timeline", {}, joined(timeline(job, this.#output.liveMemoryMb))),
      h("div.actions", { role: "group", "aria-label": "Actions" }, panelActions(job)),
      isRunning(job) && bar(job),
      workerWarning && h("div.callout.failed", {}, h("p", {}, workerWarning)),
      explanation(job, why),
      rootCause && rootCauseCallout(job, rootCause),
      workflow && stepsSection(job, workflow),
      dependencyGraph(job.id, pipeline),
      commandSection(job),
    );
    render(this.#history, childrenSection(job, children), attemptsSection(job), detailsSection(job));
  }

  /** @returns {Promise<Job | null>} */
  async #fetchJob() {
    try {
      return await ask(`/v1/jobs/${this.id}`);
    } catch (error) {
      if (error instanceof Refusal && error.code === "not_found") return null;
      throw error;
    }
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
      job && statusBadge(job),
      h(
        "button.icon-button",
        { type: "button", "aria-label": "Close job", title: "Close (Esc)", onclick: close, "data-key": "close" },
        icon("close"),
      ),
    );
  }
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
    const limits = limitsOf([job.ops.find((op) => op.status === "running") ?? job.ops[0]]);
    const memory = memoryTaken(job, limits, liveMemoryMb);
    const verb = job.lease_phase === "canceling" ? "stopping after " : "running for ";
    return [submitted, runsSince(job) !== null && [verb, runTime(job, limits)], memory && [memory, " memory"]];
  }
  const hasRun = !isWaiting(job) && runsSince(job) !== null;
  return [
    submitted,
    hasRun && ["started ", when(runsSince(job))],
    job.failed_at !== null
      ? ["failed ", when(job.failed_at)]
      : job.ended_at !== null && ["finished ", when(job.ended_at)],
    hasRun && job.run_ms !== null && `ran for ${duration(job.run_ms)}`,
  ];
}

/** @param {Job} job */
function panelActions(job) {
  const stopAfterStep = async () => {
    await ask(`/v1/jobs/${job.id}/cancel`, "POST", { after_op: true });
    refreshSoon();
  };
  return [
    actionButtons([job]),
    isFinished(job) && button("Rerun", () => rerun(job), { icon: "plus" }),
    job.status === "running" &&
      job.ops.length > 1 &&
      button("Cancel after this step", stopAfterStep, { kind: "danger" }),
    (job.needs !== null || Object.keys(job.resources).length > 0) &&
      !isFinished(job) &&
      !isRunning(job) &&
      button("Edit resources", () => editResources(job), { icon: "edit" }),
  ];
}

/** @param {Job} job */
async function editResources(job) {
  const { id, needs } = job;
  const names = [...new Set([GPU, ...Object.keys(job.resources)])];
  const needFields = [
    { name: "cores", label: "Cores", value: number(needs?.cores) },
    { name: "ram_mb", label: "Memory (MB)", value: number(needs?.ram_mb) },
    { name: "disk_mb", label: "Disk (MB)", value: number(needs?.disk_mb) },
  ];
  const namedFields = names.map((name) => ({
    name: `resources.${name}`,
    label: name === GPU ? "GPUs" : `Resource ${name}`,
    value: requestedAmount(job, name),
  }));
  const fields = [...(needs ? needFields : []), ...namedFields];
  await form(`Edit the resources of job ${id}`, "Save", fields, (values) => {
    // The patch removes a resource whose amount is null.
    const amounts = names.map((name) => /** @type {const} */ ([name, decimal(values[`resources.${name}`]) || null]));
    const changed = amounts.filter(([name, amount]) => (amount ?? 0) !== requestedAmount(job, name));
    return ask(`/v1/jobs/${id}`, "PATCH", {
      ...(needs && {
        needs: { cores: decimal(values.cores), ram_mb: typed(values.ram_mb), disk_mb: typed(values.disk_mb) },
      }),
      ...(changed.length > 0 && { resources: Object.fromEntries(changed) }),
    });
  });
  refreshSoon();
}

/**
 * Returns text that is not a number unchanged, so that the server explains the error.
 * @param {string} text
 */
function decimal(text) {
  return Number.isFinite(Number(text)) ? Number(text) : text;
}
