// The page of one queue: its jobs by state, its activity by job name, its failures and its controls.

import { ask } from "../shared/api.js";
import { Attention } from "../overview/attention.js";
import { QueryCache } from "../shared/cache.js";
import { joined } from "../shared/controls.js";
import { h } from "../shared/dom.js";
import { health, latest } from "../shared/health.js";
import { ACTIONS, changeButton } from "../jobs/job-actions.js";
import { STATES, totalCounts } from "../shared/job-state.js";
import { QueueActivity } from "./queue-activity.js";
import {
  cancelWaitingButton,
  changeQueueJobs,
  fairnessToggle,
  longestWait,
  pauseBadge,
  pauseButton,
  recentRate,
  resumeAllButton,
  retentionFacts,
  servedBy,
} from "./queue-controls.js";
import { render } from "../shared/render.js";
import { href } from "../shared/routes.js";
import { stateTile } from "../shared/state-bar.js";
import { estimateBacklogs, roughly } from "../shared/wait-estimate.js";

/**
 * @param {string} name
 * @returns {View}
 */
export function queuePage(name) {
  const header = h("div.page-header");
  const tiles = h("div.tiles");
  const activity = new QueueActivity(name);
  const attention = new Attention();
  /** @type {QueryCache<Map<string, number | null>>} */
  const backlogCache = new QueryCache();
  let query = new URLSearchParams();

  return {
    node: h(
      "div.page.queue-page",
      {},
      header,
      tiles,
      activity.highlights,
      activity.node,
      activity.names,
      attention.node,
    ),
    route(route) {
      const selectsOtherName = route.query.get("name") !== query.get("name");
      query = route.query;
      activity.render(query);
      // The table and the regressions that select a name can be far from the charts.
      if (selectsOtherName) activity.node.scrollIntoView({ block: "nearest" });
    },
    async refresh() {
      const [list, pool, { workers }] = await Promise.all([
        /** @type {Promise<QueueList>} */ (ask("/v1/queues")),
        /** @type {Promise<Pool>} */ (ask("/v1/pool")),
        /** @type {Promise<WorkerList>} */ (ask("/v1/workers")),
        activity.load(query),
        attention.load(new URLSearchParams(), { queue: name, name: query.get("name") }),
        latest.text || health(),
      ]);
      // The server does not list a queue that has neither jobs nor settings.
      const queues = list.queues.filter((queue) => queue.name === name);
      const backlogs = await backlogCache.get("", () => estimateBacklogs({ ...list, queues }));
      /** @type {Partial<Queue> & Pick<Queue, "name" | "paused">} */
      const queue = queues.at(0) ?? { name, paused: false };
      const counts = totalCounts(queues);
      const [wait, backlog, rate] = [longestWait(queue), roughly(backlogs.get(name)), recentRate(queue)];
      const facts = [
        servedBy(name, { pool, workers }),
        rate,
        wait && `longest wait ${wait}`,
        backlog && `backlog clears in ${backlog}`,
        ...retentionFacts(queue),
      ];
      render(
        header,
        h(
          "div.queue-heading",
          {},
          h("a", { href: "#/queues" }, "Queues"),
          h("h1.truncate", {}, name),
          pauseBadge(queue, list),
          h("p.dim", { "data-key": "facts" }, joined(facts)),
        ),
        h("div.actions", {}, queueActions(queue, list, counts)),
      );
      render(
        tiles,
        STATES.map((state) => stateTile(state, counts[state], href("jobs", { queue: name, state }))),
      );
      activity.render(query);
      attention.render();
    },
  };
}

/**
 * @param {Pick<Queue, "name" | "paused" | "fair">} queue
 * @param {QueueList} list
 * @param {StateCounts} counts
 */
function queueActions(queue, list, counts) {
  const { name } = queue;
  const retry = () => changeQueueJobs(ACTIONS.retry, name, "failed");
  return [
    fairnessToggle(queue),
    list.paused ? resumeAllButton() : pauseButton(queue),
    changeButton([{ queue: name }], "Retry failed", retry, { icon: "retry", disabled: counts.failed === 0 }),
    cancelWaitingButton(name, counts.waiting),
  ];
}
