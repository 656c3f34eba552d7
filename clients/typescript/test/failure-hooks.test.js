/** A shutdown waits for `onFailed`, but not forever. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { startCluster } from "./support/cluster.js";
import { until } from "./support/until.js";

const DAY_MS = 86_400_000;

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

/**
 * Returns a worker that has one failing job to run.
 * @param {import("node:test").TestContext} t
 * @param {import("raftq").WorkerOptions} options
 */
async function setUp(t, options) {
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
  t.after(() => raftq.close());
  const task = defineJob("task", { queue: randomUUID() });
  const worker = raftq.worker(options).handle(task, () => Promise.reject(new Error("broken")));
  return { raftq, worker, job: await raftq.submit(task) };
}

test("stop_during_a_hook_waits_for_it", async (t) => {
  const stop = new AbortController();
  let hasHookEnded = false;
  const isRegistered = async () =>
    (await raftq.request("GET", "/v1/workers")).workers.some(({ id }) => id === worker.id);
  const onFailed = async () => {
    await until(isRegistered);
    stop.abort();
    // Unregistering is the worker's last request, and the writes take longer than the exit of its thread.
    await until(async () => !(await isRegistered()));
    for (let count = 0; count < 50; count++) await raftq.submit(defineJob("report"));
    hasHookEnded = true;
  };
  const { raftq, worker } = await setUp(t, { onFailed, graceMs: DAY_MS });

  await worker.run({ signal: stop.signal });
  assert.equal(hasHookEnded, true);
});

test("stop_during_an_endless_hook_reports_it", async (t) => {
  const onError = t.mock.fn();
  const onFailed = () => new Promise(() => undefined);
  const { worker, job } = await setUp(t, { onFailed, onError, graceMs: 0, abortTimeoutMs: 0 });
  void worker.run();
  await assert.rejects(job.result());

  await worker.stop();
  assert.match(onError.mock.calls.at(-1).arguments[0].message, /onFailed/);
});

test("stop_from_a_hook_does_not_wait_for_that_hook", async (t) => {
  const { worker } = await setUp(t, { onFailed: () => worker.stop(), graceMs: DAY_MS });
  await worker.run();
  assert.equal(worker.running, false);
});
