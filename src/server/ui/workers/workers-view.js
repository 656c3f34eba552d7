// The Workers view: the built-in workers, external workers and limit groups.

import { ask } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { button, card, pageHeader } from "../shared/controls.js";
import { confirm, count, digits, form, h } from "../shared/dom.js";
import { latest } from "../shared/health.js";
import { fetchJobs, idsOf, scanJobs } from "../shared/job-queries.js";
import { sum } from "../shared/job-state.js";
import { limitsCard } from "./limits-card.js";
import { guarded } from "../shared/permissions.js";
import { render } from "../shared/render.js";
import { RUNNING_FIELDS } from "../shared/running-jobs.js";
import { change } from "../shared/settings.js";
import { countField, parseCount } from "../shared/typed-values.js";
import { MAX_JOBS_PER_WORKER, workerCard } from "./worker-card.js";
import { reportedQueues, unresponsiveText } from "./worker-status.js";

const MAX_WORKERS = 60;
const JOB_SCAN_LIMITS = { maxJobs: 10_000, maxMs: 2000 };

/** @returns {View} */
export function workersView() {
  const node = h("div.page");
  /** @type {QueryCache<Awaited<ReturnType<typeof loadJobs>>>} */
  const jobCache = new QueryCache();
  /** @type {QueryCache<LimitList>} A cluster can have 100,000 limit groups. */
  const limitCache = new QueryCache();
  let maxWorkers = MAX_WORKERS;
  let limitSearch = "";

  async function refresh() {
    draw(await load());
  }

  function load() {
    return Promise.all([
      /** @type {Promise<WorkerList>} */ (ask("/v1/workers")),
      /** @type {Promise<Pool>} */ (ask("/v1/pool")),
      limitCache.get("", () => ask("/v1/limits")),
      /** @type {Promise<Cluster>} */ (ask("/v1/cluster")),
      jobCache.get("", loadJobs),
    ]);
  }

  /** @param {Awaited<ReturnType<typeof load>>} data */
  function draw(data) {
    const [{ workers }, pool, { limits }, cluster, jobsOf] = data;
    const poolId = `pool-${cluster.leader?.id}`;
    const registeredPool = workers.find((worker) => worker.id === poolId);
    /** @type {RegisteredWorker} */
    const builtIn = {
      id: poolId,
      type: "pool",
      resources: null,
      last_seen_at: 0,
      expires_in_ms: null,
      ...registeredPool,
      slots: pool.size,
      held: pool.running,
    };
    const external = workers
      .filter((worker) => worker.type !== "pool")
      .sort((a, b) => Number(hasProblem(b)) - Number(hasProblem(a)));
    const showAll = () => {
      maxWorkers = Infinity;
      draw(data);
    };
    const searchLimits = (/** @type {string} */ text) => {
      limitSearch = text;
      draw(data);
    };
    const running = sum([builtIn, ...external].map((worker) => worker.held));
    render(
      node,
      pageHeader(
        "Workers",
        h("span.dim", {}, `${count(external.length, "external worker")} · ${digits(running)} running`),
      ),
      h(
        "div.worker-grid",
        {},
        workerCard(builtIn, {
          title: "Built-in pool",
          queues: pool.queues,
          ...jobsOf(poolId),
          isDisabled: !pool.active,
          footer: poolControls(pool, cluster),
        }),
        external
          .slice(0, maxWorkers)
          .map((worker) =>
            workerCard(worker, { title: worker.id, queues: reportedQueues(worker), ...jobsOf(worker.id) }),
          ),
      ),
      external.length > maxWorkers && h("p", {}, button(`Show all ${digits(external.length)} workers`, showAll)),
      limitsCard(limits, limitSearch, searchLimits),
      addWorkerCard(cluster),
    );
  }
  return { node, refresh };
}

/** @param {RegisteredWorker} worker */
function hasProblem(worker) {
  return Boolean(worker.unhealthy || unresponsiveText(worker) || worker.gpus?.some((gpu) => gpu.suspected_failures));
}

/** Returns a function that looks up a worker's jobs. Commands are read only for the jobs that are listed. */
async function loadJobs() {
  const { jobs } = await scanJobs({ state: "running", fields: "id,worker,effective_needs,resources" }, JOB_SCAN_LIMITS);
  const byWorker = Map.groupBy(jobs, (job) => job.worker);
  const shownIds = [...byWorker.values()].flatMap((held) => idsOf(held.slice(0, MAX_JOBS_PER_WORKER)));
  const shown = Map.groupBy(await fetchJobs(shownIds, RUNNING_FIELDS), (job) => job.worker);
  return (/** @type {string} */ id) => ({ jobs: byWorker.get(id) ?? [], shownJobs: shown.get(id) ?? [] });
}

/**
 * @param {Pool} pool
 * @param {Cluster} cluster
 */
function poolControls(pool, { leader, members }) {
  /** @type {(settings: object) => Promise<unknown>} */
  const save = (settings) => change("/v1/pool", "PUT", settings)();
  const fields = [
    countField({ name: "size", label: "Slots", value: pool.size }),
    { name: "queues", label: "Queues, separated by commas", value: pool.queues.join(", ") },
  ];
  const configure = () =>
    form("Configure the built-in pool", "Save", fields, async ({ size, queues }) => {
      // A token may see only some of the queues, so an unchanged list must not be saved.
      const names =
        queues === fields[1].value
          ? undefined
          : queues
              .split(",")
              .map((name) => name.trim())
              .filter(Boolean);
      return save({ size: size === String(pool.size) ? undefined : await parseCount(size), queues: names });
    });
  const disable = async () => {
    const about = h("p", {}, "Running jobs continue, but the built-in pool starts no new jobs.");
    if (await confirm("Disable the built-in pool?", "Disable", null, { destroys: true, about }))
      await save({ active: false });
  };
  const unreachable = (latest.members ?? []).filter((member) => member.reachable === false);
  return [
    h(
      "p.dim",
      {},
      members.length > 1 && leader && `On the leader, node ${leader.id}. `,
      unreachable.map(({ id }) => h("span.error-text", {}, `Node ${id} is unreachable and cannot take over. `)),
    ),
    h(
      "div.actions",
      {},
      [
        button("Configure", configure, { icon: "edit" }),
        pool.active
          ? button("Disable", disable, { kind: "danger" })
          : button("Enable", () => save({ active: true }), { kind: "primary" }),
      ].map((control) => guarded(control, "administerAll")),
    ),
  ];
}

/** @param {Cluster} cluster */
function addWorkerCard({ members }) {
  // A loopback address would refer to the worker's own machine.
  const isRemote = (/** @type {string} */ address) => !/^(localhost|127\.[\d.]+|\[::1\])(:|$)/.test(address);
  const memberAddresses = members.map((member) => member.api).filter(isRemote);
  const isTls = location.protocol === "https:";
  const pageAddress = location.port ? location.host : `${location.host}:${isTls ? 443 : 80}`;
  // Workers cannot connect through a proxy that adds a path prefix.
  const addresses = isRemote(pageAddress) && location.pathname === "/" ? [pageAddress] : memberAddresses;
  const server = addresses.map((address) => (isTls ? `https://${address}` : address)).join(",") || "HOST:PORT";
  return card(
    "Add a worker",
    null,
    h(
      "div.card-text",
      {},
      h("p", {}, "To run jobs on another machine, start a worker there:"),
      h("pre", { tabindex: "0" }, `raftq --server ${server} worker --queue default`),
      addresses.length === 0 &&
        h(
          "p.dim",
          {},
          "This cluster uses loopback addresses. Replace HOST:PORT with an API address that the other machine can reach.",
        ),
    ),
  );
}
