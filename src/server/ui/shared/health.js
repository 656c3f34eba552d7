// Polls the cluster's health. The nodes detect the problems, and this module adds where to solve each one.

import { ask, isOutage, Refusal } from "./api.js";
import { pollCluster, reportMembers, servingNode, snapshots } from "../cluster/cluster-state.js";
import { unresponsiveText } from "../workers/worker-status.js";
import { QueryCache } from "./cache.js";
import { digits } from "./dom.js";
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
/** @type {QueryCache<RegisteredWorker[]>} */
const workerCache = new QueryCache();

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
    // Without a leader, no worker can send a heartbeat.
    const hasLeader = problems.every(({ code }) => code !== "no_leader");
    const workers = hasLeader ? await unresponsiveWorkers().catch(() => []) : [];
    report = { text, members, problems: [...problems.map(withLinks), ...workers] };
  } catch (error) {
    report = failedCheck(error);
  }
  // A slow response must not replace a newer one.
  if (requestAt < lastRequestAt) return;
  lastRequestAt = requestAt;
  latest = report;
  dispatchEvent(new Event("health"));
}

/** Returns whether the node that responds has no leader, but knows that other members have one. */
export function isCutOff() {
  return latest.problems.some(({ code, node }) => code === "no_leader" && node !== undefined);
}

/**
 * A registration outlasts several heartbeats, and the node reports a worker only after that.
 * @returns {Promise<HealthProblem[]>}
 */
async function unresponsiveWorkers() {
  const load = () => /** @type {Promise<WorkerList>} */ (ask("/v1/workers", "GET", undefined, { isLocal: true }));
  const late = await workerCache.get("", async () =>
    (await load()).workers.filter((worker) => !worker.silent && unresponsiveText(worker)),
  );
  if (late.length === 0) return [];

  const subject = late.length === 1 ? `Worker ${late[0].id} is` : `${digits(late.length)} workers are`;
  return [{ code: "worker_unresponsive", level: "warning", text: `${subject} unresponsive.`, href: href("workers") }];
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
