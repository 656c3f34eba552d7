// Polls the cluster's health. The nodes detect the problems, and this module adds where to solve each one.

import { ask, isOutage, Refusal } from "./api.js";
import { pollCluster, reportMembers, servingNode, snapshots } from "../cluster/cluster-state.js";
import { href, queueHref } from "./routes.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Health} Health */

/**
 * @typedef {object} HealthReport
 * @property {string} text The most severe problem, or why the health is unknown. Empty before the first check.
 * @property {HealthProblem[]} problems
 * @property {Health["members"]} [members] Present if a node reported the health.
 * @property {boolean} [isBarred] Whether the token cannot read the cluster's state.
 * @property {boolean} [isOffline] Whether the page cannot reach a node.
 */

/** @type {HealthReport} */
export let latest = { text: "", problems: [] };
let lastRequestAt = 0;

/** Updates `latest`, and announces the result with the event `health`. Never fails. */
export async function health() {
  const requestAt = performance.now();
  /** @type {HealthReport} */
  let report;
  try {
    const { term } = await pollCluster();
    /** @type {Health} */
    const { text, problems, members } = await ask("/v1/health");
    if (requestAt >= lastRequestAt) reportMembers(term, members);
    report = { text, members, problems: problems.map(withLinks) };
  } catch (error) {
    report = failedCheck(error);
  }
  // A slow response must not replace a newer one.
  if (requestAt < lastRequestAt) return;
  lastRequestAt = requestAt;
  latest = report;
  dispatchEvent(new Event("health"));
}

/**
 * @param {Health["problems"][number]} problem
 * @returns {HealthProblem}
 */
function withLinks(problem) {
  return { ...problem, href: remedyHref(problem), others: problem.code === "no_leader" };
}

/** @param {Health["problems"][number]} problem */
function remedyHref({ code, queue, job }) {
  if (job) return href(`jobs/${job}`);
  if (code === "buried") return href("jobs", { state: "failed" });
  if (["no_worker", "pool_off", "worker_trouble", "worker_stuck", "gpu_suspected"].includes(code))
    return href("workers");
  if (queue) return queueHref(queue);
  return href(["queue_paused", "all_paused"].includes(code) ? "queues" : "cluster");
}

/**
 * @param {unknown} error
 * @returns {HealthReport}
 */
function failedCheck(error) {
  const code = error instanceof Refusal ? error.code : undefined;
  if (code === "unauthorized") return { text: "Log in to see the cluster's health.", problems: [] };
  if (code === "forbidden")
    return { text: "Viewing the cluster's health requires the read role.", problems: [], isBarred: true };
  const status = snapshots.at(-1)?.status;
  const id = status ? servingNode(status) : null;
  const isOffline = isOutage(error);
  const text = isOffline
    ? `Cannot reach ${id === null ? "the cluster" : `node ${id}`} at ${location.host}.`
    : `Cannot check the cluster's health: ${error instanceof Error ? error.message : error}.`;
  return { text, isOffline, problems: [{ code: "silent", text, others: true }] };
}
