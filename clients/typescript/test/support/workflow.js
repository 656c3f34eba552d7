import { randomUUID } from "node:crypto";
import { defineJob, Raftq } from "raftq";
import { until } from "./until.js";

/** Starts a worker for a definition with its own queue, and collects the errors that `onFailed` receives. */
export function startWorkflow(t, { servers }, handler, options = {}) {
  const raftq = new Raftq({ servers, timeoutMs: 60_000 });
  t.after(() => raftq.close());

  const flow = defineJob("flow", { queue: randomUUID() });
  const errors = [];
  const worker = raftq.worker({ ...options, onFailed: (error) => errors.push(error), onError: () => undefined });
  void worker.handle(flow, (_, job) => handler(job)).run();
  return { raftq, flow, worker, errors };
}

export function untilStatus(job, status) {
  return until(async () => (await job.info()).status === status);
}
