import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { defineJob } from "raftq";
import { TestRaftq } from "raftq/testing";
import { aborted } from "./support/until.js";

const ping = defineJob("ping");
const pong = defineJob("pong");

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

test("advance_past_the_backoff_runs_the_retry", async () => {
  const raftq = new TestRaftq();
  const worker = raftq.worker({ onFailed: () => undefined }).handle(ping, () => assert.fail("always"));
  await raftq.submit(ping, null, { retries: 1, backoff: { baseMs: 1_000 } });
  const states = [];
  for (const ms of [0, 999, 1]) {
    raftq.advance(ms);
    await raftq.drain(worker);
    states.push(raftq.jobs().map(({ status, attempts }) => `${status} ${attempts}`));
  }
  assert.deepEqual(states.flat(), ["delayed 1", "delayed 1", "buried 2"]);
});

test("advance_to_the_time_limit_aborts_the_running_handler", async () => {
  const raftq = new TestRaftq();
  const worker = raftq.worker({ onFailed: () => undefined }).handle(ping, async (_, { signal }) => {
    raftq.advance(3_600_000);
    await aborted(signal);
    throw signal.reason;
  });
  await raftq.submit(ping, null, { timeLimitMs: 3_600_000 });
  await raftq.drain(worker);
  assert.deepEqual(
    raftq.jobs().map(({ status, failReason }) => [status, failReason]),
    [["buried", "time"]],
  );
});

test("drain_with_a_limit_group_respects_the_limit", async () => {
  const raftq = new TestRaftq();
  let running = 0;
  const worker = raftq.worker({ concurrency: 8 }).handle(ping, async () => {
    const observed = ++running;
    await nextTurn();
    running -= 1;
    return observed;
  });
  await raftq.submitAll(Array.from({ length: 6 }, () => ping.with(null, { limits: ["smtp:2"] })));
  await raftq.drain(worker);
  assert.equal(Math.max(...raftq.jobs().map((job) => job.result)), 2);
});

test("use_ignored_options_warns_once_about_each", async (t) => {
  const emitWarning = t.mock.method(process, "emitWarning", () => undefined);
  const raftq = new TestRaftq();
  await raftq.submit(ping, 1, { retries: 1, onFailure: "error", spec: { priority: 1, needs: null } });
  await raftq.drain(raftq.worker({ leaseMs: 1_000 }).handle(ping, () => null));
  for (const n of [1, 2]) await raftq.submit(ping, n, { leaseMs: 1_000, spec: { lost_limit: 1 } });
  await raftq.schedules.set("poll", ping.with(1), { everyMs: 1_000, overlap: "skip" });
  assert.deepEqual(
    emitWarning.mock.calls.map((call) => /ignores the option '(\w+)'/.exec(call.arguments[0])[1]),
    ["leaseMs", "lost_limit", "everyMs", "overlap"],
  );
});

test("send_request_or_filter_is_unsupported", async () => {
  const raftq = new TestRaftq();
  await assert.rejects(raftq.request("GET", "/v1/queues"), { code: "unsupported" });
  await assert.rejects(raftq.countJobs({ filter: "priority < 0" }), { code: "unsupported" });
});

test("drain_with_a_worker_that_cannot_run_rejects", async () => {
  const raftq = new TestRaftq();
  await assert.rejects(raftq.drain(raftq.worker()), { code: "invalid" });
});
