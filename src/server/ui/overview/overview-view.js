// The Overview: current counts, throughput, problems, and the busiest queues and running jobs.

import { ask, now } from "../shared/api.js";
import { Attention } from "./attention.js";
import { QueryCache } from "../shared/cache.js";
import { card, emptyState, joined } from "../shared/controls.js";
import { count, digits, duration, firstCommand, h } from "../shared/dom.js";
import { health, latest } from "../shared/health.js";
import { fetchPage } from "../shared/job-queries.js";
import { sum, totalCounts } from "../shared/job-state.js";
import { render, styled } from "../shared/render.js";
import { href, queueHref } from "../shared/routes.js";
import { RUNNING_FIELDS, runningJobs } from "../shared/running-jobs.js";
import { stateLegend, stateTile, workloadBar } from "../shared/state-bar.js";
import { newJob } from "../jobs/submit.js";
import { Throughput } from "./throughput.js";
import { liveMemory } from "../shared/usage.js";
import { estimateBacklogs, roughly } from "../shared/wait-estimate.js";

const MAX_QUEUES = 6;
const MAX_RUNNING_JOBS = 8;

/** @typedef {Map<string, number | null>} Backlogs The time until each queue's ready jobs have started. */

/** @implements {View} */
export class OverviewView {
  /** @type {Route} */
  #route = { path: [""], query: new URLSearchParams() };
  #throughput = new Throughput();
  #attention = new Attention();
  #memory = liveMemory();
  /** @type {QueryCache<Backlogs>} */
  #backlogs = new QueryCache();
  #tiles = h("div.tiles");
  #cards = h("div.overview-cards");
  #welcome = h(
    "div.card",
    { hidden: true },
    emptyState(
      "jobs",
      "No jobs yet",
      h("p", {}, "Submit your first job from a terminal:"),
      firstCommand("submit --follow echo hello"),
      h(
        "p",
        {},
        h("span.primary-action", {}, newJob()),
        " ",
        h("a.button", { href: "#/schedules" }, "Create a schedule"),
      ),
    ),
  );
  #dashboard = h("div.dashboard", {}, this.#tiles, this.#throughput.node, this.#attention.node, this.#cards);
  node = h("div.page", {}, h("h1.visually-hidden", {}, "Overview"), this.#welcome, this.#dashboard);

  /** @param {Route} route */
  route(route) {
    this.#route = route;
  }

  async refresh() {
    const route = this.#route;
    const [stats, list, { jobs: running }] = await Promise.all([
      /** @type {Promise<{ totals: { submitted: number } }>} */ (ask("/v1/stats")),
      /** @type {Promise<QueueList>} */ (ask("/v1/queues")),
      fetchPage({ state: "running", limit: MAX_RUNNING_JOBS, fields: RUNNING_FIELDS }),
      this.#throughput.load(route.query),
      this.#attention.load(route.query),
      latest.text || health(),
    ]);
    const backlogs = await this.#backlogs.get("", () => estimateBacklogs(list));
    // Memory usage is supplementary.
    await this.#memory.refresh(running).catch(() => false);

    const counts = totalCounts(list.queues);
    this.#welcome.hidden = stats.totals.submitted > 0;
    this.#dashboard.hidden = !this.#welcome.hidden && latest.problems.length === 0;
    render(this.#tiles, tiles(counts, list, backlogs));
    this.#throughput.render(route);
    this.#attention.render();
    render(
      this.#cards,
      card("Queues", h("a", { href: "#/queues" }, "All queues"), queueSummary(list)),
      card(
        "Running now",
        counts.running > running.length &&
          h("a", { href: href("jobs", { state: "running" }) }, `All ${digits(counts.running)}`),
        running.length > 0 ? runningJobs(running, this.#memory.of) : h("p.dim.card-text", {}, "No jobs are running."),
      ),
    );
  }
}

/**
 * @param {StateCounts} counts
 * @param {QueueList} list
 * @param {Backlogs} backlogs
 */
function tiles(counts, { queues }, backlogs) {
  const perMinute = sum(queues.map((queue) => queue.ended_per_hour ?? 0)) / 60;
  /** @param {JobState} state */
  const inQueues = (state) => `in ${count(queues.filter((queue) => queue.states?.[state]).length, "queue")}`;
  /** @type {[JobState, string][]} */
  const notes = [
    ["waiting", waitingNote(queues, backlogs)],
    ["scheduled", counts.scheduled > 0 ? "start at a set time" : "none"],
    ["retrying", counts.retrying > 0 ? inQueues("retrying") : "none"],
    ["running", inQueues("running")],
    ["failed", counts.failed > 0 ? "not yet archived" : "none"],
    ["on_hold", counts.on_hold > 0 ? "will not start on their own" : "none"],
    ["succeeded", perMinute >= 1 ? `${digits(Math.round(perMinute))}/min, 10-min average` : "not yet archived"],
  ];
  return notes.map(([state, note]) => stateTile(state, counts[state], href("jobs", { state }), note));
}

/**
 * @param {Queue[]} queues
 * @param {Backlogs} backlogs
 */
function waitingNote(queues, backlogs) {
  const backlogged = queues.filter((queue) => queue.counts.queued);
  if (backlogged.length === 0) return "no backlog";
  const estimates = backlogged.map((queue) => backlogs.get(queue.name) ?? NaN);
  const estimate = roughly(Math.max(...estimates));
  if (estimate) return `backlog clears in ${estimate}`;
  return `longest wait ${duration(Math.max(0, ...backlogged.map((queue) => now() - (queue.waiting_since ?? now()))))}`;
}

/** @param {QueueList} list */
function queueSummary({ queues, paused }) {
  /** @type {(queues: Queue[]) => StateCounts} */
  const workload = (some) => ({ ...totalCounts(some), succeeded: 0, canceled: 0 });
  /** @type {(queue: Queue) => number} */
  const load = (queue) => sum(Object.values(workload([queue])));
  const busiest = queues
    .toSorted((a, b) => load(b) - load(a))
    .slice(0, MAX_QUEUES)
    .sort((a, b) => a.name.localeCompare(b.name));
  const largestLoad = Math.max(1, ...busiest.map(load));
  const rows = busiest.map((queue) => {
    const counts = workload([queue]);
    return h(
      "li",
      { "data-key": queue.name },
      h("a.truncate", { href: queueHref(queue.name) }, queue.name),
      styled(workloadBar(counts), { width: `${(100 * load(queue)) / largestLoad}%` }),
      paused || queue.paused ? h("span.badge.on-hold", {}, "paused") : mainCounts(counts),
    );
  });
  return [
    h("ul.queue-summary", {}, rows),
    h(
      "div.card-text",
      {},
      stateLegend(workload(queues), (state) => href("jobs", { state })),
    ),
  ];
}

/** @param {StateCounts} counts */
function mainCounts({ waiting, retrying, failed }) {
  const parts = [
    failed > 0 && h("span.error-text", {}, `${digits(failed)} failed`),
    retrying > 0 && h("span.retry-text", {}, `${digits(retrying)} retrying`),
    (waiting > 0 || failed + retrying === 0) && h("span.dim", {}, `${digits(waiting)} waiting`),
  ];
  // A third count would leave no room for the bar on a phone.
  return h("span", {}, joined(parts.filter(Boolean).slice(0, 2), ", "));
}
