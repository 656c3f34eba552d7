/** Code that catches an abort and returns has skipped work, so that work has to run again. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { startCluster } from "./support/cluster.js";
import { aborted, until } from "./support/until.js";
import { startWorkflow } from "./support/workflow.js";

const HOUR_MS = 3_600_000;

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

/** Each handler calls `send`, which returns early if it is aborted. */
const HANDLERS = {
  return: (_, send) => send(),
  return_from_a_step: (job, send) => job.step("send", send),
  continue: async (job, send, flow) => job.payload ?? job.continueAs(flow.with(await send())),
};

function startSender(t, handler) {
  const attempts = [];
  const send = (job) => (attempts.push(job.attempt) > 1 ? "complete" : aborted(job.signal).then(() => "partial"));
  const started = startWorkflow(t, cluster, (job) => handler(job, () => send(job), started.flow), { graceMs: 0 });
  return { ...started, attempts };
}

for (const [name, handler] of Object.entries(HANDLERS)) {
  test(`${name}_after_a_shutdown_runs_again_without_a_retry`, async (t) => {
    const { raftq, flow, worker, attempts } = startSender(t, handler);
    const job = await raftq.submit(flow, null, { gracePeriodMs: HOUR_MS });
    await until(() => attempts.length > 0);

    await worker.stop();
    void worker.run();

    assert.equal(await job.result(), "complete");
  });

  test(`${name}_after_the_time_limit_fails_the_job`, async (t) => {
    const { raftq, flow } = startSender(t, handler);

    const job = await raftq.submit(flow, null, { timeLimitMs: 1_000, gracePeriodMs: HOUR_MS });

    await assert.rejects(job.result(), { reason: "time" });
  });
}
