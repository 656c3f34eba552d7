// The Queues view: the jobs of each queue by state, its backlog, and the workers that serve it.

import { ask } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { button, emptyState } from "../shared/controls.js";
import { confirm, digits, firstCommand, h } from "../shared/dom.js";
import { totalCounts } from "../shared/job-state.js";
import { guarded } from "../shared/permissions.js";
import {
  cancelWaitingButton,
  fairnessToggle,
  longestWait,
  pauseBadge,
  pauseButton,
  recentRate,
  resumeAllButton,
  servedBy,
  setPaused,
} from "./queue-controls.js";
import { render } from "../shared/render.js";
import { href, queueHref } from "../shared/routes.js";
import { stateLegend, workloadBar } from "../shared/state-bar.js";
import { estimateBacklogs, roughly } from "../shared/wait-estimate.js";

const MAX_QUEUES = 200;

/**
 * @typedef {object} QueueData
 * @property {QueueList} list
 * @property {Pool} pool
 * @property {RegisteredWorker[]} workers
 * @property {Map<string, number | null>} backlogs
 */

/** @returns {View} */
export function queuesView() {
  /** @type {QueueData | null} */
  let data = null;
  /** @type {QueryCache<QueueData["backlogs"]>} */
  const backlogCache = new QueryCache();
  const filter = /** @type {HTMLInputElement} */ (
    h("input", { type: "search", placeholder: "Find a queue", "aria-label": "Find a queue", oninput: draw })
  );
  const globalActions = h("span");
  const content = h("div.card");

  function draw() {
    if (!data) return;
    const pause = guarded(button("Pause all", pauseAll, { icon: "pause" }), "administerAll");
    render(globalActions, data.list.paused ? resumeAllButton() : pause);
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
      const backlogs = await backlogCache.get("", () => estimateBacklogs(list));
      data = { list, pool, workers, backlogs };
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
  const counts = totalCounts([queue]);
  const estimate = roughly(data.backlogs.get(name));
  return h(
    "li",
    { "data-key": name },
    h(
      "div.queue-name",
      {},
      h("h2", {}, h("a.truncate", { href: queueHref(name) }, name), " ", pauseBadge(queue, data.list)),
      h("p.dim.truncate", {}, servedBy(name, data)),
      fairnessToggle(queue),
    ),
    h(
      "div.queue-bar",
      {},
      workloadBar(counts),
      stateLegend(counts, (state) => href("jobs", { queue: name, state })),
    ),
    h(
      "dl.figures",
      {},
      figure("Longest wait", longestWait(queue)),
      figure("Clears in", estimate),
      figure("10-min average", recentRate(queue)),
    ),
    h("div.actions", {}, !data.list.paused && pauseButton(queue), cancelWaitingButton(name, counts.waiting)),
  );
}

/**
 * @param {string} label
 * @param {string} value
 */
function figure(label, value) {
  return h("div", {}, h("dt", {}, label), h("dd", {}, value || "–"));
}

async function pauseAll() {
  const about = h("p", {}, "Running jobs continue, but no new jobs start.");
  if (await confirm("Pause all queues?", "Pause all queues", null, { about })) await setPaused("*", true)();
}
