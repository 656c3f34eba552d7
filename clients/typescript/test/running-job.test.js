import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob, Raftq } from "raftq";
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
