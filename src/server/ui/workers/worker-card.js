// A worker with its slots, resources and current jobs.

import { number } from "../shared/api.js";
import { button, meter } from "../shared/controls.js";
import { count, digits, h, memory, when } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { sum } from "../shared/job-state.js";
import { failureCause, isCommand } from "../shared/job-text.js";
import { formatAmount, GPU, requestedAmount } from "../shared/named-resources.js";
import { guarded } from "../shared/permissions.js";
import { href, jobHref, queueHref } from "../shared/routes.js";
import { runningJobs } from "../shared/running-jobs.js";
import { change } from "../shared/settings.js";
import { deviceList } from "./worker-devices.js";
import { evictButton } from "./worker-eviction.js";
import { unresponsiveText, workerWarning } from "./worker-status.js";

/** A worker with more slots gets a continuous bar instead of one mark per slot. */
const MAX_SLOT_MARKS = 32;
export const MAX_JOBS_PER_WORKER = 6;

/**
 * @typedef {object} WorkerDetails
 * @property {string} title
 * @property {string[]} queues
 * @property {Job[]} jobs All jobs that the worker holds.
 * @property {Job[]} shownJobs The jobs to list, with their commands and progress.
 * @property {boolean} [isDisabled]
 * @property {Content} [footer]
 */

/**
 * @param {RegisteredWorker} worker
 * @param {WorkerDetails} details
 */
export function workerCard(worker, { title, queues, jobs, shownJobs, isDisabled, footer }) {
  const slots = number(worker.slots ?? 0);
  // The built-in workers claim jobs in advance, so they can hold more jobs than they have slots.
  const busy = slots > 0 ? Math.min(worker.held, slots) : worker.held;

  return h(
    "section.card.worker",
    { "aria-label": title, "data-key": worker.id },
    h(
      "header",
      {},
      h("h2.truncate", {}, icon("workers"), title),
      h(
        "div.actions",
        {},
        workerBadge(worker, isDisabled),
        unresponsiveText(worker) ? evictButton(worker) : pauseButton(worker),
      ),
    ),
    h(
      "div.worker-facts",
      {},
      h(
        "p.tags",
        {},
        worker.host && h("span.dim", {}, worker.host),
        queues.map((queue) => h("a.tag", { href: queueHref(queue), title: `Queue ${queue}` }, queue)),
        labelsOf(worker).map((label) => h("span.tag.resource", { title: `Label ${label}` }, label)),
      ),
      worker.unhealthy && unhealthyText(worker.unhealthy),
      hasStuckHandlers(worker) && h("p.error-text", {}, `This worker is unhealthy: ${worker.trouble}.`),
      worker.abandoned_jobs && h("div.callout.failed", {}, h("p", {}, workerWarning(worker)), evictButton(worker)),
      functionList(worker),
      h(
        "dl.capacity",
        {},
        usage(
          "Slots",
          slotMarks(busy, slots),
          slots > 0 ? `${digits(busy)} of ${digits(slots)} busy` : `${digits(busy)} busy`,
        ),
        resourceUsage(worker.resources, jobs),
        namedResourceUsage(worker, jobs),
      ),
      deviceList(worker),
    ),
    shownJobs.length > 0 && runningJobs(shownJobs),
    worker.held + shownJobs.length === 0 && h("p.dim.card-text", {}, "No jobs are running."),
    worker.held > MAX_JOBS_PER_WORKER &&
      h(
        "p.card-text",
        {},
        h("a", { href: href("jobs", { worker: worker.id, state: "running" }) }, `Show all ${digits(worker.held)} jobs`),
      ),
    footer && h("footer", {}, footer),
  );
}

/**
 * The other causes of `trouble` have their own fields and texts.
 *
 * @param {RegisteredWorker} worker
 */
function hasStuckHandlers(worker) {
  return Boolean(worker.trouble) && !worker.unhealthy && !worker.abandoned_jobs;
}

/**
 * @param {RegisteredWorker} worker
 * @param {boolean} [isDisabled]
 */
function workerBadge(worker, isDisabled) {
  const problem = unresponsiveText(worker) || ((worker.unhealthy || hasStuckHandlers(worker)) && "unhealthy");
  if (problem) return h("span.badge.failed", {}, problem);
  if (worker.paused) return h("span.badge.on-hold", {}, worker.held > 0 ? "pausing" : "paused");
  if (isDisabled) return h("span.badge.on-hold", {}, "disabled");
  return worker.held > 0 ? h("span.badge.running", {}, "busy") : h("span.badge.succeeded", {}, "idle");
}

/** @param {RegisteredWorker} worker */
function pauseButton({ id, type, paused }) {
  // Disabling the built-in workers survives a leader change, but pausing would affect only the current leader's.
  if (type === "pool" && !paused) return null;
  const path = `/v1/workers/${encodeURIComponent(id)}`;
  const control = paused
    ? button("Resume", change(`${path}/resume`, "POST", {}), { icon: "play", kind: "primary" })
    : button("Pause", change(`${path}/pause`, "POST", {}), { icon: "pause" });
  return guarded(control, "administerAll");
}

/** @param {NonNullable<RegisteredWorker["unhealthy"]>} unhealthy */
function unhealthyText({ jobs, job, reason, error, since }) {
  return h(
    "p.error-text.unhealthy",
    {},
    `Failed to start ${count(jobs, "job")} that ran on other workers, first `,
    when(since),
    ". ",
    h("a", { href: jobHref(job) }, `Job ${job}`),
    `: ${error ?? failureCause({ fail_reason: reason, exit_code: null })}`,
  );
}

/** @param {RegisteredWorker} worker */
function functionList({ kinds = [] }) {
  // The kind `python` stands for any function, and the others are `python:NAME`.
  const names = kinds
    .filter((kind) => !isCommand(kind) && kind !== "python")
    .map((kind) => kind.replace(/^python:/, ""));
  return (
    names.length > 0 &&
    h(
      "details.functions",
      {},
      h("summary.dim", {}, `Runs ${count(names.length, "function")}`),
      h(
        "p.tags",
        {},
        names.map((name) => h("span.tag", { title: name }, name)),
      ),
    )
  );
}

/** @param {RegisteredWorker} worker */
function labelsOf({ named_resources: supplies = {} }) {
  return Object.keys(supplies).filter((name) => supplies[name] === true);
}

/**
 * Compares the requested amounts with the worker's supply.
 * @param {RegisteredWorker} worker
 * @param {Job[]} jobs
 */
function namedResourceUsage({ named_resources: supplies = {} }, jobs) {
  return Object.entries(supplies).map(([name, supply]) => {
    if (supply === true) return null;
    const capacity = Array.isArray(supply) ? supply.length : number(supply);
    const reserved = sum(jobs.map((job) => requestedAmount(job, name)));
    const text = `${formatAmount(reserved)} of ${formatAmount(capacity)} reserved`;
    return usage(name === GPU ? "GPUs" : name, meter(reserved, capacity), text);
  });
}

/**
 * @param {number} busy
 * @param {number} slots
 */
function slotMarks(busy, slots) {
  if (!(slots > 0 && slots <= MAX_SLOT_MARKS)) return meter(busy, slots);
  return h(
    "span.slots",
    { "aria-hidden": "true" },
    Array.from({ length: slots }, (_, index) => h(index < busy ? "span.busy" : "span")),
  );
}

/**
 * Compares what the jobs requested with what the worker offers.
 * @param {Resources | null} resources
 * @param {Job[]} jobs
 */
function resourceUsage(resources, jobs) {
  /** @type {[keyof Resources, string, (amount: number) => string][]} */
  const kinds = [
    ["cores", "Cores", digits],
    ["ram_mb", "Memory", memory],
    ["disk_mb", "Disk", memory],
  ];
  return kinds.map(([field, label, format]) => {
    const capacity = number(resources?.[field] ?? 0);
    const reserved = sum(jobs.map((job) => number(job.effective_needs[field])));
    const isRelevant = capacity > 0 && (field !== "disk_mb" || reserved > 0);
    return isRelevant && usage(label, meter(reserved, capacity), `${format(reserved)} of ${format(capacity)} reserved`);
  });
}

/**
 * @param {string} label
 * @param {Content} graphic
 * @param {string} text
 */
function usage(label, graphic, text) {
  return h("div", {}, h("dt.truncate", { title: label }, label), h("dd", {}, graphic, h("span", {}, text)));
}
