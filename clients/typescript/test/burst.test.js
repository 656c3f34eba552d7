/** Time in the client's own queues must not count against a call's timeout. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob, RaftqError } from "raftq";
import { startNode } from "raftq/testing";
import { SubmitBatcher } from "../dist/submit/batcher.js";
import { Call } from "../dist/transport/call.js";
import { RequestQueue } from "../dist/transport/request-queue.js";
import { FakeTransport } from "./support/fake-transport.js";

const TIMEOUT_MS = 10_000;

/** For each queue: a function that submits a job, and how many jobs the queue sends at once. */
const queues = {
  merged: (transport) => {
    const batcher = new SubmitBatcher(transport, TIMEOUT_MS);
    return { submit: (id, signal) => batcher.submit(String(id), signal), capacity: 8_000 };
  },
  separate: (transport) => {
    const queue = new RequestQueue(transport, TIMEOUT_MS);
    const submit = (id, signal) => queue.send(new Call("POST", "/v1/jobs", { body: `{"jobs":[${id}]}` }), signal);
    return { submit, capacity: 128 };
  },
};

for (const [name, createQueue] of Object.entries(queues)) {
  /** Submits three times the capacity, and aborts the last call. */
  function startBurst(t) {
    const clock = { now: 0 };
    t.mock.method(performance, "now", () => clock.now);
    const transport = new FakeTransport();
    const { submit, capacity } = createQueue(transport);
    const controller = new AbortController();
    const outcomes = Array.from({ length: 3 * capacity }, (_, index) =>
      submit(index, index === 3 * capacity - 1 ? controller.signal : undefined).then(
        () => "ok",
        (error) => error.code ?? error,
      ),
    );
    controller.abort("aborted");
    return { clock, transport, capacity, outcomes: Promise.all(outcomes) };
  }

  test(`queue_${name}_calls_beyond_the_timeout_gives_each_request_the_whole_timeout`, async (t) => {
    const { clock, transport, capacity, outcomes } = startBurst(t);
    // The application's own loop is slow, too.
    clock.now = 2 * TIMEOUT_MS;
    for (const size of [capacity, capacity, capacity - 1]) {
      assert.equal((await transport.batches()).flat().length, size);
      const sends = transport.sends.splice(0);
      assert.deepEqual(new Set(sends.map(({ deadline }) => deadline)), new Set([clock.now + TIMEOUT_MS]));
      clock.now += TIMEOUT_MS - 1;
      for (const send of sends) send.accept();
    }
    assert.deepEqual(await outcomes, [...Array(3 * capacity - 1).fill("ok"), "aborted"]);
  });

  test(`queue_${name}_calls_during_an_outage_fails_them_unsent_after_one_timeout`, async (t) => {
    const { clock, transport, capacity, outcomes } = startBurst(t);
    await transport.batches();
    clock.now = TIMEOUT_MS;
    for (const { call, reject } of transport.sends) {
      Object.assign(call, { expired: true, uncertain: true });
      reject(new RaftqError("outcome_unknown", "expired"));
    }
    const expected = [
      ...Array(capacity).fill("outcome_unknown"),
      ...Array(2 * capacity - 1).fill("timeout"),
      "aborted",
    ];
    assert.deepEqual(await outcomes, expected);
    assert.equal((await transport.batches()).flat().length, capacity);
  });
}

test("submit_60000_jobs_at_once_creates_each_job_once", async (t) => {
  const { raftq, stop } = await startNode();
  t.after(stop);
  const task = defineJob("task");
  const jobs = await Promise.all(
    Array.from({ length: 60_000 }, (_, n) =>
      raftq.submit(task, n, n % 100 === 0 ? { idempotencyKey: `key-${n}` } : {}),
    ),
  );
  assert.equal(new Set(jobs.map((job) => job.id)).size, 60_000);
  assert.equal(await raftq.countJobs({ status: "queued" }), 60_000);
});
