/** The failures that no handler throws still reach `onFailed`, once. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { startCluster } from "./support/cluster.js";
import { until } from "./support/until.js";

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

/** Submits a job and starts a worker, and returns them with the calls of `onFailed`. */
async function start(t, defaults, handler) {
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
  t.after(() => raftq.close());
  const task = defineJob("task", { queue: randomUUID(), ...defaults });
  const failures = [];
  const onFailed = (error, job, facts) => failures.push({ id: job.id, error: error.code ?? error.cause, ...facts });
  const worker = raftq.worker({ onFailed, onError: () => undefined }).handle(task, handler);
  void worker.run();
  return { job: await raftq.submit(task), worker, failures };
}

test("hang_beyond_time_limit_and_lease_calls_the_hook_once", async (t) => {
  let endHandler;
  const handler = () => new Promise((_, reject) => (endHandler = reject));
  const defaults = { timeLimitMs: 100, gracePeriodMs: 0, leaseMs: 3_000, retries: 0 };
  // On a slow machine, the limit can expire before the handler starts.
  const { job, worker, failures } = await until(async () => {
    const started = await start(t, defaults, handler);
    await assert.rejects(started.job.result(), { reason: "time" });
    return endHandler && started;
  });
  await until(() => failures.length > 0);
  endHandler(new Error("too late"));
  await worker.stop();
  assert.deepEqual(failures, [{ id: job.id, error: "timeout", reason: "time", isFinal: true }]);
});

test("return_result_that_the_cluster_rejects_calls_the_hook_once", async (t) => {
  const { job, worker, failures } = await start(t, { retries: 3 }, () => "x".repeat(3_000_000));
  await assert.rejects(job.result(), { reason: "invalid_result" });
  await worker.stop();
  assert.deepEqual(failures, [{ id: job.id, error: "too_large", reason: "invalid_result", isFinal: true }]);
});
