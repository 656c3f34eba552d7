/** For an application's tests: a real node, and a client that needs no cluster. */

import { Raftq } from "../client.js";
import type { JobDefinition } from "../definition.js";
import { type JobInfo, toJobInfo } from "../job.js";
import { copyJson } from "../json.js";
import { checkRange } from "../validate.js";
import { LeaseKeeper } from "../worker/keeper.js";
import type { Worker } from "../worker/worker.js";
import { MemoryCluster } from "./cluster.js";
import { warnAboutFields } from "./ignored-options.js";
import { toWireJob } from "./job.js";
import { unsupportedError } from "./listing.js";

export { type NodeOptions, startNode, type TestNode } from "./node.js";

/**
 * A `Raftq` that keeps its jobs in memory. Delays, backoff and steps use a simulated clock that only `advance` moves.
 *
 * This class is frozen: it gains no features, and warns about each option that it does not model. Prefer `startNode`.
 */
export class TestRaftq extends Raftq {
  readonly #cluster: MemoryCluster;

  constructor() {
    const cluster = new MemoryCluster();
    super(
      {},
      {
        transport: cluster,
        runKeeper: (settings, port) => {
          warnAboutFields({ lease_ms: settings.leaseMs });
          return new LeaseKeeper(cluster, settings, port).run();
        },
      },
    );
    this.#cluster = cluster;
  }

  /** Always rejects, because only a real node implements the HTTP API. */
  override request<Response = unknown>(...[method, path]: Parameters<Raftq["request"]>): Promise<Response> {
    return Promise.reject(unsupportedError(`send ${method} ${path}`));
  }

  /** Returns all jobs, or the jobs of one definition, in the order of submission. */
  jobs(): JobInfo[];
  jobs<Result, Input>(definition: JobDefinition<unknown, Result, Input>): (JobInfo<Result> & { payload: Input })[];
  jobs(definition?: JobDefinition): JobInfo[] {
    const jobs = [...this.#cluster.store.jobs.values()].map((job) => toJobInfo(copyJson(toWireJob(job))));
    return jobs.filter((job) => definition === undefined || job.kind === definition.kind);
  }

  /**
   * Runs the workers until they have no ready job left, including the jobs that their handlers submit. A worker that
   * was already running keeps running.
   */
  async drain(...workers: Worker[]): Promise<void> {
    const controller = new AbortController();
    const { signal } = controller;
    const runs = workers.filter((worker) => !worker.running).map((worker) => worker.run({ signal }));
    const workerIds = workers.map((worker) => worker.id);

    try {
      await Promise.race([this.#cluster.untilIdle(workerIds, signal), ...runs]);
    } finally {
      controller.abort();
      await Promise.allSettled(runs);
    }
  }

  /** Moves the simulated clock forward, which ends delays, sleeps and waits for signals, and counts toward time limits. */
  advance(ms: number): void {
    this.#cluster.store.advance(checkRange("ms", ms, 0, Number.MAX_SAFE_INTEGER));
    this.#cluster.notify();
  }
}
