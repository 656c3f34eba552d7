import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { TestRaftq } from "raftq/testing";
import { createClusterBackend } from "../dist/backend.js";
import { knownJobId } from "../dist/running-job.js";
import { startCluster } from "./support/cluster.js";

test("a callback waits for a member that a handler submits", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.stop());
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
  const [crawl, page, report] = ["crawl", "page", "report"].map((kind) => defineJob(kind));
  const parent = await raftq.submit(crawl, null, { groups: ["site"] });
  const callback = await raftq.submit(report, null, { spec: { depends: [["group:site", ["success"]]] } });
  const worker = raftq.worker().handle(crawl, async () => {
    await raftq.submit(page, null, { groups: ["site"] });
  });

  const running = worker.run();
  await parent.result();
  await worker.stop();
  await running;

  assert.equal((await callback.info()).status, "blocked");
  await raftq.close();
});

test("a job ends only after the submissions that its handler did not await", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.stop());
  // The worker has its own connections, on which an outcome could overtake the submissions.
  const backend = createClusterBackend({ servers: cluster.servers });
  const send = backend.transport.send.bind(backend.transport);
  const raftq = new Raftq({ timeoutMs: 60_000 }, backend);
  const [parent, child, probe] = ["parent", "child", "probe"].map((kind) => defineJob(kind));
  const [, probeJob] = await raftq.submitAll([parent.with(null), probe.with(null)]);
  backend.transport.send = async (call, ...rest) => {
    // The second job starts after the first handler has returned, and its outcome is reported later.
    if (call.settings.parentJob) await probeJob.result();
    return send(call, ...rest);
  };
  const { promise: submissions, resolve } = Promise.withResolvers();
  const worker = raftq.worker({ concurrency: 2 }).handle(probe, () => null);
  worker.handle(parent, () => resolve(Promise.all([raftq.submit(child, 1), raftq.submitAll([child.with(2)])])));

  void worker.run();

  await assert.doesNotReject(submissions);
  await raftq.close();
});

test("a pool that keeps the scope of a finished job names no job", async () => {
  const raftq = new TestRaftq();
  const first = defineJob("first");
  let inFirstScope;
  const worker = raftq.worker().handle(first, () => {
    inFirstScope = AsyncLocalStorage.snapshot();
    return knownJobId();
  });
  const job = await raftq.submit(first, null);

  await raftq.drain(worker);

  assert.equal(await job.result(), job.id);
  assert.equal(inFirstScope(knownJobId), undefined);
});
