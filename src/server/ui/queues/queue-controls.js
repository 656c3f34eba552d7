// The controls and facts of a queue that both the Queues view and the queue's page show.

import { now } from "../shared/api.js";
import { button, joined, showError } from "../shared/controls.js";
import { coming, count, duration, h } from "../shared/dom.js";
import { ACTIONS, changeButton, runAction } from "../jobs/job-actions.js";
import { stateLabel } from "../shared/job-state.js";
import { guarded } from "../shared/permissions.js";
import { change } from "../shared/settings.js";
import { reportedQueues, unresponsiveText } from "../workers/worker-status.js";

/**
 * @param {Pick<Queue, "paused" | "until">} queue
 * @param {QueueList} list
 */
export function pauseBadge(queue, list) {
  const { paused, until } = list.paused ? list : queue;
  if (!paused) return null;
  const label = list.paused ? "all queues paused" : "paused";
  return [
    h("span.badge.on-hold", {}, label),
    until !== undefined && h("span.dim.pause-end", {}, " ends ", coming(until)),
  ];
}

export function resumeAllButton() {
  return guarded(button("Resume all", setPaused("*", false), { icon: "play", kind: "primary" }), "administerAll");
}

/** @param {Pick<Queue, "name" | "paused">} queue */
export function pauseButton({ name, paused }) {
  const control = paused
    ? button("Resume", setPaused(name, false), { icon: "play", kind: "primary" })
    : button("Pause", setPaused(name, true), { icon: "pause" });
  return guarded(control, "operate", { queue: name });
}

/**
 * @param {string} queue
 * @param {number} waiting The number of waiting jobs.
 */
export function cancelWaitingButton(queue, waiting) {
  const run = () => changeQueueJobs(ACTIONS.cancel, queue, "waiting");
  return changeButton([{ queue }], "Cancel waiting", run, { kind: "danger", disabled: waiting === 0 });
}

/**
 * Runs an action on a queue's jobs in one state.
 * @param {import("../jobs/job-actions.js").JobAction} action
 * @param {string} queue
 * @param {JobState} state
 */
export async function changeQueueJobs(action, queue, state) {
  const context = h("p", {}, `The ${stateLabel(state)} jobs in queue `, h("b", {}, queue));
  await runAction(action, { queue, state }, context);
}

/** @param {Pick<Queue, "name" | "fair">} queue */
export function fairnessToggle({ name, fair = false }) {
  async function onchange() {
    showError(null);
    await change(`/v1/queues/${encodeURIComponent(name)}`, "PUT", { fair: !fair })().catch(showError);
  }
  const control = h(
    "label.fair",
    { title: "In a fair queue, tenants take turns within each priority." },
    h("input", { type: "checkbox", checked: fair, onchange }),
    "Fair to tenants",
  );
  return guarded(control, "administer", { queue: name });
}

/**
 * @param {string} name
 * @param {boolean} paused
 */
export function setPaused(name, paused) {
  return change(`/v1/queues/${encodeURIComponent(name)}`, "PUT", { paused });
}

/**
 * @param {string} name
 * @param {{ pool: Pool, workers: RegisteredWorker[] }} capacity
 */
export function servedBy(name, { pool, workers }) {
  const registered = workers.filter((worker) => worker.type !== "pool" && reportedQueues(worker).includes(name));
  const external = registered.filter((worker) => !worker.paused && !unresponsiveText(worker));
  const hasPool = pool.active && pool.size > 0 && pool.queues.includes(name);
  const usesPool = hasPool && !workers.some((worker) => worker.on_leader && worker.paused);
  if (!usesPool && external.length === 0) {
    const text = hasPool || registered.length > 0 ? "All workers are paused or unresponsive" : "No registered worker";
    return h("a.warning-text", { href: "#/workers" }, text);
  }
  return joined(
    [
      usesPool && "Built-in pool",
      external.length === 1 ? external[0].id : external.length > 1 && count(external.length, "worker"),
    ],
    ", ",
  );
}

/** @param {Pick<Queue, "retention">} queue */
export function retentionFacts({ retention }) {
  if (!retention) return [];
  const { delete_after_ms: deleteAfter, finish_failed_after_ms: finishAfter, failed_jobs_max: failedMax } = retention;
  return [
    deleteAfter === "never" && "never deletes jobs",
    typeof deleteAfter === "number" && `deletes jobs after ${duration(deleteAfter)}`,
    typeof finishAfter === "number" && `finishes failed jobs after ${duration(finishAfter)}`,
    typeof failedMax === "number" && `keeps at most ${count(failedMax, "failed job")} for a retry`,
  ];
}

/** @param {Pick<Queue, "waiting_since">} queue */
export function longestWait({ waiting_since: since }) {
  return since ? duration(now() - since) : "";
}

/** @param {Pick<Queue, "ended_per_hour">} queue */
export function recentRate({ ended_per_hour: perHour }) {
  if (!perHour) return "";
  return perHour < 60 ? `${count(perHour, "job")}/h` : `${count(Math.round(perHour / 60), "job")}/min`;
}
