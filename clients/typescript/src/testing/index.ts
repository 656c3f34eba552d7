/** For an application's tests: a real node, and an inline mode for machines without one. */

import { Raftq } from "../client.js";
import type { JobDefinition } from "../definition.js";
import { type JobInfo, toJobInfo } from "../job.js";
import { LeaseKeeper } from "../worker/keeper.js";
import type { Worker } from "../worker/worker.js";
import { InlineTransport } from "./inline.js";

export { checkReplays } from "./check-replays.js";
export { type NodeOptions, startNode, type TestNode } from "./node.js";

/** Only a node computes a job's title. */
export type RecordedJob<Result = unknown> = Omit<JobInfo<Result>, "title">;

/**
 * A `Raftq` that records submissions and calls plain handlers, without a node. Everything else, such as steps, signals,
 * delays and retries, fails with the code `unsupported`. Test those with `startNode`.
 */
export class TestRaftq extends Raftq {
  readonly #transport: InlineTransport;

  constructor() {
    const transport = new InlineTransport();
    super({}, { transport, runKeeper: (settings, port) => new LeaseKeeper(transport, settings, port).run() });
    this.#transport = transport;
  }

  /** Always rejects, because only a node implements the HTTP API. */
  override request<Response = unknown>(...[method, path]: Parameters<Raftq["request"]>): Promise<Response> {
    return Promise.reject(this.#transport.refuse(`send ${method} ${path}`));
  }

  /** Returns all jobs, or the jobs of one definition, in the order of submission. */
  jobs(): RecordedJob[];
  jobs<Result, Input>(definition: JobDefinition<unknown, Result, Input>): (RecordedJob<Result> & { payload: Input })[];
  jobs(definition?: JobDefinition): RecordedJob[] {
    const jobs = this.#transport.listJobs().map((job) => toJobInfo(job));
    for (const job of jobs) Reflect.deleteProperty(job, "title");
    return jobs.filter((job) => definition === undefined || job.kind === definition.kind);
  }

  /**
   * Runs the workers until they have no job left, including the jobs that their handlers submit. Rejects if a handler has
   * needed a node. A worker that was already running keeps running.
   */
  async drain(...workers: Worker[]): Promise<void> {
    const controller = new AbortController();
    const { signal } = controller;
    const runs = workers.filter((worker) => !worker.running).map((worker) => worker.run({ signal }));
    const workerIds = workers.map((worker) => worker.id);

    try {
      await Promise.race([this.#transport.untilIdle(workerIds, signal), ...runs]);
    } finally {
      controller.abort();
      await Promise.allSettled(runs);
    }
  }
}
