// The Queues view: the jobs of each queue by status, its backlog, and the workers that serve it.

import { ask, now } from "./api.js";
import { selectJobs } from "./bulk.js";
import { QueryCache } from "./cache.js";
import { button, emptyState, joined, showError } from "./controls.js";
import { confirm, count, digits, duration, firstCommand, h } from "./dom.js";
import { ACTIONS, runAction } from "./job-actions.js";
import { countFinishedFailures, queueCounts } from "./job-counts.js";
import { withStatus } from "./job-queries.js";
import { render } from "./render.js";
import { href } from "./routes.js";
import { change } from "./settings.js";
import { statusBar, statusLegend } from "./status-bar.js";
import { estimateBacklogs, roughly } from "./wait-estimate.js";
import { reportedQueues } from "./worker-status.js";

const MAX_QUEUES = 200;

/**
 * @typedef {object} QueueData
 * @property {QueueList} list
 * @property {Pool} pool
 * @property {RegisteredWorker[]} workers
 * @property {Map<string, number>} failures
 * @property {Map<string, number | null>} backlogs
 */

/** @returns {View} */
export function queuesView() {
  /** @type {QueueData | null} */
  let data = null;
  /** @type {QueryCache<[QueueData["failures"], QueueData["backlogs"]]>} */
  const details = new QueryCache();
  const filter = /** @type {HTMLInputElement} */ (
    h("input", { type: "search", placeholder: "Find a queue", "aria-label": "Find a queue", oninput: draw })
  );
  const globalActions = h("span");
  const content = h("div.card");

  function draw() {
    if (!data) return;
    render(
      globalActions,
      data.list.paused
        ? button("Resume all", setPaused("*", false), { icon: "play", kind: "primary" })
        : button("Pause all", pauseAll, { icon: "pause" }),
    );
    render(content, queueList(data, filter.value));
  }

  return {
    node: h(
      "div.page",
      {},
      h("div.page-header", {}, h("h1", {}, "Queues"), h("div.actions", {}, filter, globalActions)),
      content,
    ),
    route({ query }) {
      filter.value = query.get("name") ?? filter.value;
    },
    async refresh() {
      const [list, pool, { workers }] = await Promise.all([
        /** @type {Promise<QueueList>} */ (ask("/v1/queues")),
        /** @type {Promise<Pool>} */ (ask("/v1/pool")),
        /** @type {Promise<{ workers: RegisteredWorker[] }>} */ (ask("/v1/workers")),
      ]);
      const [failures, backlogs] = await details.get("", () =>
        Promise.all([countFinishedFailures(list.queues), estimateBacklogs(list)]),
      );
      data = { list, pool, workers, failures, backlogs };
      draw();
    },
  };
}

/**
 * @param {QueueData} data
 * @param {string} search
 */
function queueList(data, search) {
  const { queues } = data.list;
  if (queues.length === 0)
    return emptyState(
      "queues",
      "No queues yet",
      h("p", {}, "The first job of a queue creates the queue:"),
      firstCommand("submit --queue mail echo hello"),
    );
  const matching = queues.filter((queue) => queue.name.toLowerCase().includes(search.trim().toLowerCase()));
  if (matching.length === 0) return emptyState("search", "No matching queues");
  return [
    h(
      "ul.rows.queues",
      { "aria-label": "Queues" },
      matching.slice(0, MAX_QUEUES).map((queue) => queueRow(queue, data)),
    ),
    matching.length > MAX_QUEUES && h("footer.dim", {}, `Showing ${MAX_QUEUES} of ${digits(matching.length)} queues.`),
  ];
}

/**
 * @param {Queue} queue
 * @param {QueueData} data
 */
function queueRow(queue, data) {
  const { name } = queue;
  const counts = queueCounts([queue], data.failures);
  const isPaused = queue.paused || data.list.paused;
  const estimate = roughly(data.backlogs.get(name));
  const cancelWaiting = async () =>
    runAction(
      ACTIONS.cancel,
      await selectJobs(withStatus({ queue: name }, "waiting")),
      h("p", {}, "Waiting jobs in queue ", h("b", {}, name)),
    );
  return h(
    "li",
    { "data-key": name },
    h(
      "div.queue-name",
      {},
      h(
        "h2",
        {},
        h("a.truncate", { href: href("jobs", { queue: name }) }, name),
        " ",
        isPaused && h("span.badge.on-hold", {}, "paused"),
      ),
      h("p.dim.truncate", {}, servedBy(name, data)),
      fairnessToggle(queue),
    ),
    h(
      "div.queue-bar",
      {},
      statusBar(counts),
      statusLegend(counts, (status) => href("jobs", { queue: name, status, archived: status === "succeeded" })),
    ),
    h(
      "dl.figures",
      {},
      figure("Longest wait", queue.waiting_since ? duration(now() - queue.waiting_since) : ""),
      figure("Clears in", estimate),
      figure("10-min average", rate(queue.ended_per_hour)),
    ),
    h(
      "div.actions",
      {},
      queue.paused
        ? button("Resume", setPaused(name, false), { icon: "play", kind: "primary" })
        : button("Pause", setPaused(name, true), { icon: "pause" }),
      button("Cancel waiting", cancelWaiting, { kind: "danger", disabled: counts.waiting === 0 }),
    ),
  );
}

/** @param {Queue} queue */
function fairnessToggle({ name, fair = false }) {
  async function onchange() {
    showError(null);
    await change(`/v1/queues/${encodeURIComponent(name)}`, "PUT", { fair: !fair })().catch(showError);
  }
  return h(
    "label.fair",
    { title: "In a fair queue, tenants take turns within each priority." },
    h("input", { type: "checkbox", checked: fair, onchange }),
    "Fair to tenants",
  );
}

/**
 * @param {string} label
 * @param {string} value
 */
function figure(label, value) {
  return h("div", {}, h("dt", {}, label), h("dd", {}, value || "–"));
}

/** @param {number | undefined} perHour */
function rate(perHour) {
  if (!perHour) return "";
  return perHour < 60 ? `${count(perHour, "job")}/h` : `${count(Math.round(perHour / 60), "job")}/min`;
}

/**
 * @param {string} name
 * @param {QueueData} data
 */
function servedBy(name, { pool, workers }) {
  const external = workers.filter((worker) => worker.type !== "pool" && reportedQueues(worker).includes(name));
  const usesPool = pool.active && pool.size > 0 && pool.queues.includes(name);
  if (!usesPool && external.length === 0) return h("a.warning-text", { href: "#/workers" }, "No registered worker");
  return joined(
    [
      usesPool && "Built-in workers",
      external.length === 1 ? external[0].id : external.length > 1 && count(external.length, "worker"),
    ],
    ", ",
  );
}

/**
 * @param {string} name
 * @param {boolean} paused
 */
function setPaused(name, paused) {
  return change(`/v1/queues/${encodeURIComponent(name)}`, "PUT", { paused });
}

async function pauseAll() {
  const about = h("p", {}, "Running jobs continue, but no new jobs start.");
  if (await confirm("Pause all queues?", "Pause all queues", null, { about })) await setPaused("*", true)();
}
