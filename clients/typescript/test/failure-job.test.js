/** Tests the option `onFailureJob`. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { defineJob, PermanentError, Raftq } from "raftq";
import { TestRaftq } from "raftq/testing";
import { z } from "zod";
import { startCluster } from "./support/cluster.js";

/** @type {Awaited<ReturnType<typeof startCluster>>} */
let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

/**
 * Starts a worker on which `task` always fails. `handled` resolves to what its failure job sees.
 *
 * @param {import("node:test").TestContext} t
 */
function setUp(t) {
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
  t.after(() => raftq.close());
  const queue = randomUUID();
  const report = defineJob("report", { queue });
  const task = defineJob("task", { queue, onFailureJob: report });
  const { promise: handled, resolve } = Promise.withResolvers();
  void raftq
    .worker({ onFailed: () => undefined })
    .handle(task, () => Promise.reject(new PermanentError("no file", { reason: "missing" })))
    .handle(report, async (payload, job) => resolve({ payload, meta: job.meta, inputs: await job.inputs() }))
    .run();
  return { raftq, queue, report, task, handled };
}

test("fail_with_a_definition_passes_the_payload_the_failure_and_the_context", async (t) => {
  const { raftq, task, handled } = setUp(t);
  raftq.use(({ jobs }, next) => {
    for (const job of jobs) [job.meta.customer, job.payload.path] = ["acme", `/data/${job.payload.path}`];
    return next();
  });

  const job = await raftq.submit(task, { path: "users.csv" });

  const { payload, meta, inputs } = await handled;
  assert.deepEqual([payload, meta], [{ path: "/data/users.csv" }, { customer: "acme" }]);
  assert.deepEqual(
    inputs.map(({ id, failReason, summary }) => [id, failReason, summary]),
    [[job.id, "missing", "PermanentError: no file"]],
  );
});

test("fail_in_a_schedule_with_a_request_passes_its_own_payload", async (t) => {
  const { raftq, queue, report, task, handled } = setUp(t);
  await raftq.schedules.set(queue, task.with("own", { onFailureJob: report.with("other") }), { cron: "@yearly" });

  await raftq.schedules.trigger(queue);

  assert.equal((await handled).payload, "other");
});

test("submit_with_an_unsuitable_failure_job_is_refused", async () => {
  const raftq = new TestRaftq();
  const task = defineJob("task");
  /** @type {[unknown, RegExp][]} */
  const cases = [
    ["report", /invalid onFailureJob: expected a definition/],
    [defineJob("report", { unique: "key" }), /"report" has unique/],
    [task.with(1, { dependsOn: [1] }), /"task" has dependsOn/],
    [task.with(1, { onFailureJob: task }), /"task" has onFailureJob/],
    [defineJob("report", { schema: z.string() }), /invalid payload/],
    [defineJob("report", { schema: z.date() }), /after conversion to JSON/],
  ];

  for (const [onFailureJob, message] of cases) {
    await assert.rejects(raftq.submit(task, new Date(), { onFailureJob }), { code: "invalid", message });
  }
});

test("drain_inline_needs_a_node_only_if_the_job_fails", async () => {
  const raftq = new TestRaftq();
  const task = defineJob("task", { onFailureJob: defineJob("report") });
  const worker = raftq.worker({ onFailed: () => undefined, onError: () => undefined });
  worker.handle(task, (isValid) => assert.ok(isValid));

  await raftq.submit(task, true);
  await raftq.drain(worker);
  await raftq.submit(task, false);

  await assert.rejects(raftq.drain(worker), { code: "unsupported", message: /has an onFailureJob/ });
});
