import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { TestRaftq } from "raftq/testing";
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
