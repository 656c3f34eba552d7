/** The inline mode gives a node's result, or refuses. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob, defineJobWith, PermanentError, Snooze } from "raftq";
import { startNode, TestRaftq } from "raftq/testing";
import { z } from "zod";
import { aborted } from "./support/until.js";

const REFUSAL = { code: "unsupported", message: /startNode/ };
const QUIET = { onFailed: () => undefined, onError: () => undefined };

const ping = defineJob("ping");
const pong = defineJob("pong");

test("define_job_with_limits_adds_those_of_the_definition_unless_they_are_empty", () => {
  const define = defineJobWith({ limits: ["db:5"] });
  const options = [{}, { limits: undefined }, { limits: ["smtp:1", "db:5"] }, { limits: ["smtp:1"] }, { limits: [] }];
  assert.deepEqual(
    options.map((own) => define("mail", own).defaults.limits),
    [["db:5"], ["db:5"], ["db:5", "smtp:1"], ["db:5", "smtp:1"], []],
  );
});

test("submit_without_a_worker_records_a_copy_of_the_payload", async () => {
  const raftq = new TestRaftq();
  const payload = { at: new Date(0) };
  await raftq.submit(ping, payload);
  await raftq.submit(pong, 1);
  payload.at = null;
  assert.deepEqual(
    raftq.jobs(ping).map((job) => [job.status, job.payload]),
    [["queued", { at: "1970-01-01T00:00:00.000Z" }]],
  );
});

test("submit_payload_with_a_schema_changed_after_the_call_keeps_its_value", async () => {
  const save = defineJob("save", { schema: z.object({ rows: z.array(z.number()), at: z.coerce.date() }) });
  const submitters = [
    (raftq, payload) => raftq.submit(save, payload),
    (raftq, payload) => raftq.submitAll([save.with(payload)]),
    (raftq, payload) => raftq.submitEach([save.with(payload)]),
  ];
  for (const submit of submitters) {
    for (const raftq of [new TestRaftq(), new TestRaftq().use((_, next) => next())]) {
      const rows = [1, 2];
      const submitted = submit(raftq, { rows, at: new Date(0) });
      rows.length = 0;
      await submitted;
      assert.deepEqual(raftq.jobs(save)[0].payload.rows, [1, 2]);
    }
  }
});

test("submit_asynchronous_schema_checks_the_payload_and_its_json", async () => {
  const raftq = new TestRaftq();
  const define = (schema) => defineJob("remind", { schema: schema.refine(async (at) => at.getTime() > 0) });
  await assert.rejects(raftq.submit(define(z.coerce.date()), new Date(0)), { code: "invalid" });
  await assert.rejects(raftq.submit(define(z.date()), new Date(1)), { code: "invalid", message: /conversion to JSON/ });
  await raftq.submit(define(z.coerce.date()), new Date(1));
  assert.equal(raftq.jobs().length, 1);
});

test("drain_two_workers_runs_the_jobs_that_handlers_submit", async () => {
  const raftq = new TestRaftq();
  const pinger = raftq.worker().handle(ping, async (n) => (await raftq.submit(pong, n)).id);
  const ponger = raftq
    .worker({ concurrency: 3 })
    .handle(pong, async (n) => n > 1 && (await raftq.submit(ping, n - 1)).id);
  await raftq.submit(ping, 5);
  await raftq.drain(pinger, ponger);
  assert.deepEqual(
    raftq.jobs().map((job) => job.status),
    Array(10).fill("success"),
  );
  assert.equal(pinger.running, false);
});

test("drain_plain_jobs_agrees_with_a_node", async (t) => {
  const node = await startNode();
  t.after(() => node.stop());
  const handlers = {
    describe: (job) => [job.id, job.name, job.queue, job.meta, job.attempt, job.failures, job.retries, job.checkpoint],
    progress: (job) => job.progress(2n ** 60n),
    error: () => Promise.reject("down"),
    permanent: () => Promise.reject(Object.assign(new PermanentError("declined"), { stack: "declined" })),
    unsendable: () => ({ toJSON: () => NaN }),
  };
  const options = { name: "a b", meta: { user: 1 }, backoff: { baseMs: 1 }, timeLimitMs: 60_000, gracePeriodMs: 0 };
  const requests = Object.keys(handlers).map((name) =>
    ping.with(name, { ...options, retries: name === "error" ? 0 : 3 }),
  );
  const runAll = async (raftq) => {
    const jobs = await raftq.submitAll([...requests, pong.with("unserved")]);
    const worker = raftq.worker(QUIET).handle(ping, (name, job) => handlers[name](job));
    void worker.run();
    const results = await Promise.all(jobs.slice(0, -1).map((job) => job.result().catch((error) => error.message)));
    await worker.stop();
    return { jobs, results };
  };
  // The stack of the client's own error differs between the two runs.
  const comparable = (info) => ({ ...info, title: undefined, error: info.error?.split("\n")[0] });

  const inline = new TestRaftq();
  const [actual, expected] = [await runAll(inline), await runAll(node.raftq)];

  assert.deepEqual(actual.results, expected.results);
  const expectedJobs = await Promise.all(expected.jobs.map((job) => job.info()));
  assert.deepEqual(inline.jobs().map(comparable), expectedJobs.map(comparable));
});

test("submit_with_an_option_that_needs_a_node_is_refused", async () => {
  const raftq = new TestRaftq();
  const cases = [{ delayMs: 1 }, { unique: "a" }, { priority: 1 }, { limits: ["smtp:1"] }, { groups: ["g"] }];
  for (const options of [...cases, { queue: "bad queue" }, { retries: -1 }, { spec: { lost_limit: 1 } }]) {
    await assert.rejects(raftq.submit(ping, null, options), REFUSAL);
  }
  assert.deepEqual(raftq.jobs(), []);
});

test("call_that_needs_a_node_is_refused", async () => {
  const raftq = new TestRaftq();
  const job = await raftq.submit(ping, null, { idempotencyKey: "a" });

  await assert.rejects(raftq.submit(ping, null, { idempotencyKey: "a" }), REFUSAL);
  await assert.rejects(job.sendSignal("go"), REFUSAL);
  await assert.rejects(job.cancel(), REFUSAL);
  await assert.rejects(raftq.countJobs(), REFUSAL);
  await assert.rejects(raftq.schedules.set("poll", ping.with(1), { everyMs: 1_000 }), REFUSAL);
  await assert.rejects(raftq.request("GET", "/v1/queues"), REFUSAL);
});

const NEEDS_NODE = {
  step: (job, effects) => job.step("charge", () => effects.push("charged")).catch(() => "caught"),
  sleep: (job) => job.sleep("nap", 1),
  wait: (job) => job.waitFor("answer"),
  continuation: (job) => job.continueAs(pong.with(1)),
  caught_refusal: (job) => job.inputs().catch(() => "caught"),
  snooze: () => Promise.reject(new Snooze(0)),
  retry: () => Promise.reject(new Error("down")),
  timeout: (job) => aborted(job.signal),
};

for (const [name, handler] of Object.entries(NEEDS_NODE)) {
  test(`drain_handler_with_a_${name}_is_refused_and_has_no_result`, async () => {
    const raftq = new TestRaftq();
    const effects = [];
    const job = await raftq.submit(ping, null, { retries: 1, timeLimitMs: name === "timeout" ? 1 : undefined });

    await assert.rejects(raftq.drain(raftq.worker(QUIET).handle(ping, (_, job) => handler(job, effects))), REFUSAL);

    await assert.rejects(job.result(), REFUSAL);
    assert.throws(() => raftq.jobs(), REFUSAL);
    assert.deepEqual(effects, []);
  });
}

test("drain_with_a_worker_that_cannot_run_rejects", async () => {
  const raftq = new TestRaftq();
  await assert.rejects(raftq.drain(raftq.worker()), { code: "invalid" });
});

test("create_worker_with_an_unknown_option_fails", () => {
  assert.throws(() => new TestRaftq().worker({ heartbeatMs: 100 }), { code: "invalid", message: /unknown option/ });
  const handle = () => new TestRaftq().worker().handle(ping, () => null, { compensateOnCancel: true });
  assert.throws(handle, { code: "invalid", message: /compensateOnCancel: unknown option/ });
});
