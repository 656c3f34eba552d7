/** How signals, values and errors reach TypeScript code. The conformance suite covers what all clients share. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { PermanentError, Snooze, StepFailedError, StepTimedOutError } from "raftq";
import { startCluster } from "./support/cluster.js";
import { until } from "./support/until.js";
import { startWorkflow, untilStatus } from "./support/workflow.js";

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

async function valuesOf(stream) {
  const values = [];
  for await (const event of stream) if (event.type === "value") values.push(event.value);
  return values;
}

describe("delivery", { concurrency: 4 }, () => {
  test("continue_without_return_or_inside_catch_hands_over_signals_stream_and_result", async (t) => {
    const refunds = [];
    const { raftq, flow, errors } = startWorkflow(t, cluster, async (job) => {
      const total = job.payload + (await job.waitFor("add"));
      job.emit(total);
      if (total === 1) job.continueAs(flow.with(total));
      if (total === 3) await job.continueAs(flow.with(total)).catch(() => job.step("refund", () => refunds.push(1)));
      return total;
    });
    const first = await raftq.sendSignal(randomUUID(), "add", 1, { submit: flow.with(0) });
    await first.sendSignal("add", 2);
    await until(async () => (await valuesOf(first.stream({ follow: false }))).length === 2);

    const recipient = await first.deliverSignal("add", 3);
    assert.equal(await first.result(), 6);
    assert.deepEqual(refunds, []);
    assert.deepEqual(errors, []);
    assert.deepEqual(await valuesOf(first.stream()), [1, 3, 6]);
    assert.deepEqual(await valuesOf(recipient.stream({ after: recipient.streamAfter })), [6]);
    assert.ok(recipient.id >= (await first.info()).continuedAs);
  });

  test("misuse_continuation_fails_permanently", async (t) => {
    const misuses = {
      "out of the step": (job) => job.step("a", () => job.continueAs(flow.with(null))),
      "cannot represent an instance of Map": (job) => job.continueAs(flow.with(new Map())),
      queue: (job) => job.continueAs(flow.with(null, { queue: "bad queue" })),
    };
    const { raftq, flow } = startWorkflow(t, cluster, (job) => misuses[job.payload](job).catch(() => null));
    for (const message of Object.keys(misuses)) {
      const job = await raftq.submit(flow, message, { retries: 3 });
      await assert.rejects(job.result(), { error: new RegExp(message) });
    }
  });

  test("race_waits_that_already_have_signals_returns_that_of_the_loser", async (t) => {
    let areSignalsSent = false;
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const waits = { checkout: job.waitFor("checkout"), add: job.waitFor("add") };
      await job.step("load", () => until(() => areSignalsSent));
      const { winner } = await job.race(waits);
      const next = await job.waitFor("next", { signalName: "checkout", timeoutMs: 1 });
      if (job.attempt === 1) throw new Snooze(0);
      return [winner, next];
    });

    const job = await raftq.submit(flow);
    for (const name of ["add", "checkout"]) await job.sendSignal(name, name);
    areSignalsSent = true;
    assert.deepEqual(await job.result(), ["add", "checkout"]);
  });

  test("await_wait_late_or_never_keeps_its_signal_or_leaves_it_unread", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const late = job.waitFor("late");
      job.waitFor("never");
      await job.waitFor("go");
      return late;
    });
    const job = await raftq.submit(flow);
    for (const name of ["late", "never"]) await job.sendSignal(name, name);
    await untilStatus(job, "blocked");
    await job.sendSignal("go");
    assert.equal(await job.result(), "late");

    const { signals } = await raftq.request("GET", `/v1/jobs/${job.id}/steps/summary`);
    assert.deepEqual(signals, [{ name: "never", count: 1 }]);
  });

  test("signal_failed_job_warns_and_returns_its_state", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, () => assert.fail("broken"));
    const job = await raftq.submit(flow);
    await assert.rejects(job.result(), { status: "buried" });

    const emitWarning = t.mock.method(process, "emitWarning", () => undefined);
    assert.equal((await job.deliverSignal("message")).state, "failed");
    assert.deepEqual(emitWarning.mock.calls[0].arguments[0].details, { id: job.id });
  });

  test("end_step_with_an_unstorable_value_lets_the_handler_compensate", async (t) => {
    const circular = {};
    circular.self = circular;
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const outcomes = await Promise.allSettled([
        job.step("circular", () => circular),
        job.step("large", () => "x".repeat(2 << 20)),
        job.step("surrogate", () => "😀".slice(0, 1)),
        job.step("nested", () => JSON.parse("[".repeat(200) + "]".repeat(200))),
        job.step("data", () => Promise.reject(new PermanentError("declined", { data: circular }))),
        job.child("payload", flow.with(circular)),
      ]);
      return job.step("undo", () => outcomes.map(({ reason: error }) => error.reason));
    });
    const job = await raftq.submit(flow, null, { retries: 3 });
    assert.deepEqual(await job.result(), [...Array(5).fill("invalid_result"), "error"]);
  });

  test("fail_step_gives_its_original_error_to_the_hook_even_after_a_replay", async (t) => {
    const declined = new RangeError("no funds");
    const { raftq, flow, errors } = startWorkflow(t, cluster, async (job) => {
      const error = await job.step("pay", () => Promise.reject(declined)).catch((error) => error);
      throw job.attempt < job.payload ? new Snooze(0) : error;
    });
    for (const runs of [1, 2])
      await assert.rejects((await raftq.submit(flow, runs)).result(), { reason: "step_failed" });
    assert.deepEqual(errors, [declined, declined]);
  });

  test("time_out_throws_a_subclass_of_the_step_error", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const error = await job.waitFor("quit", { timeoutMs: 1 }).catch((error) => error);
      return [error.name, error instanceof StepFailedError, error instanceof StepTimedOutError];
    });
    assert.deepEqual(await (await raftq.submit(flow)).result(), ["StepFailedError", true, true]);
  });
});
