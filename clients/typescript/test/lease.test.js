import assert from "node:assert/strict";
import { test } from "node:test";
import { Lease } from "../dist/worker/lease.js";

const rejection = (code) => ({ ok: false, error: { code, message: "" } });

/** Returns a 3-second lease from a starting claim that was sent at time 0. */
function startedLease() {
  const grant = { job: { id: 7 }, op: { attempts: 1 }, lease: 9, lease_ms: 3_000, started: true };
  return new Lease(1, grant, { timeoutMs: 10_000 }, 0);
}

function runningLease() {
  const lease = startedLease();
  lease.tryRun(0);
  return lease;
}

const takeCall = (lease) => JSON.parse(lease.takeCall(0));

test("run_after_a_slow_claim_renews_the_lease_first", () => {
  const lease = startedLease();
  assert.equal(lease.tryRun(1_600), false);
  assert.equal(takeCall(lease).do, "start");
  lease.applyResult({ ok: true }, 2_500);
  assert.equal(lease.tryRun(2_600), true);
  assert.equal(lease.dueAt, 3_500);
  assert.equal(lease.expiresAt, 5_500);
});

test("request_stop_touches_until_a_result_confirms_the_stop", () => {
  const lease = runningLease();
  const dueAfterRequest = [{ ok: true }, { ok: true, cancel: "term", stop: "timeout" }].map((result) => {
    takeCall(lease);
    lease.applyResult(result, 0);
    lease.requestStop("timeout");
    return lease.dueAt;
  });
  assert.deepEqual(dueAfterRequest, [0, 1_000]);
});

test("finish_after_the_grace_period_sends_the_outcome_without_the_update", () => {
  const lease = runningLease();
  lease.requestStop("timeout");
  takeCall(lease);
  assert.equal(lease.applyResult(rejection("stale_lease"), 0).type, "grace_ended");
  lease.log.appendText("late");
  assert.equal(lease.dueAt, Infinity);
  assert.equal(lease.lostAt, Infinity);
  Object.assign(lease, { running: false, outcome: { type: "success", resultJson: "1" } });
  assert.equal(lease.callDeadline(0), Infinity);
  assert.equal(takeCall(lease).do, "finish");
});

test("retry_outcome_after_the_lease_ends_only_if_the_cluster_rejects_it", (t) => {
  t.mock.method(performance, "now", () => 4_000);
  const events = ["busy", "forbidden", "invalid"].map((code) => {
    const lease = startedLease();
    lease.outcome = { type: "release", cause: "snoozed" };
    takeCall(lease);
    return lease.applyResult(rejection(code), 0).type;
  });
  assert.deepEqual(events, ["rejected", "lost", "lost"]);
});

test("retry_unconfirmed_touch_repeats_the_same_log_lines", () => {
  const lease = runningLease();
  lease.log.appendText("first");
  const first = takeCall(lease);
  lease.retryLater("timeout");
  lease.log.appendText("second");
  assert.deepEqual(takeCall(lease), first);
  lease.applyResult({ ok: true }, 0);
  assert.deepEqual(takeCall(lease), { ...first, log: [{ text: "second" }], log_seq: first.log_seq + 1 });
});

test("reject_update_renews_immediately_without_the_update", () => {
  const lease = runningLease();
  lease.setProgress("1");
  takeCall(lease);
  lease.applyResult(rejection("too_large"), 100);
  assert.equal(lease.dueAt, 0);
  assert.equal(lease.expiresAt, 3_000);
  assert.deepEqual(takeCall(lease), { job: 7, lease: 9, do: "touch" });
});

test("retry_failed_limit_delay_sends_a_plain_snooze", () => {
  const lease = startedLease();
  lease.outcome = { type: "release", delayMs: 5, limit: true };
  assert.equal(lease.alone, true);
  assert.equal(lease.callDeadline(0), 1_500);
  assert.deepEqual(takeCall(lease).delay_limit, { delay_ms: 5 });
  lease.retryLater("timeout");
  assert.equal(lease.alone, false);
  assert.deepEqual(takeCall(lease), { job: 7, lease: 9, do: "release", delay_ms: 5 });
});

test("record_steps_takes_turns_with_a_due_renewal", () => {
  const lease = runningLease();
  const verbs = [0, 1_000, 2_000, 2_000].map((now) => {
    lease.setStepCall({ stepsJson: "[]" });
    const call = JSON.parse(lease.takeCall(now));
    lease.applyResult({ ok: true }, now);
    return `${call.do} ${lease.expiresAt}`;
  });
  assert.deepEqual(verbs, ["record 3000", "touch 4000", "record 4000", "touch 5000"]);
});

test("record_steps_follows_the_earlier_log_lines_in_the_same_request", () => {
  const lease = runningLease();
  for (let line = 0; line < 250; line += 1) lease.log.appendText("before");
  lease.setStepCall({ stepsJson: "[]" });
  for (let line = 0; line < 1_000; line += 1) lease.log.appendText("after");
  const requests = [0, 1].map(() => {
    const calls = [lease.takeCall(0), lease.takeFollowingRecord()];
    lease.applyResult({ ok: true }, 0);
    return calls.map((call) => call && JSON.parse(call).do);
  });
  assert.deepEqual(requests, [
    ["touch", undefined],
    ["touch", "record"],
  ]);
});

test("emit_value_is_due_immediately_and_outlasts_a_flood_of_lines", () => {
  const lease = runningLease();
  lease.log.appendText("first");
  takeCall(lease);
  lease.applyResult({ ok: true }, 0);
  lease.log.appendValue('{"value":1}');
  assert.equal(lease.dueAt, 0);
  for (let line = 0; line < 25_000; line += 1) lease.log.appendText("noise");
  assert.deepEqual(takeCall(lease).log[0], { value: 1 });
});

test("record_steps_after_the_local_deadline_is_still_sent", () => {
  const lease = Object.assign(runningLease(), { stepCall: { stepsJson: "[]" }, end: "expired" });
  assert.equal(lease.dueAt, 0);
  assert.equal(lease.callDeadline(0), Infinity);
  assert.equal(takeCall(lease).do, "record");
});

test("record_steps_after_an_unconfirmed_value_never_silences_that_value", () => {
  const calls = [undefined, "expired", "grace_ended"].map((end) => {
    const lease = runningLease();
    lease.log.appendValue('{"value":1}');
    takeCall(lease);
    lease.putBackCall();

    lease.end = end;
    lease.setStepCall({ stepsJson: "[]", receipt: { received: 5 } });
    const call = takeCall(lease);
    return call.log ?? call.receipt;
  });
  assert.deepEqual(calls, [[{ value: 1 }], [{ value: 1 }], [{ value: 1 }]]);
});

test("record_steps_after_the_grace_period_follows_the_values_and_skips_log_lines", () => {
  const lease = Object.assign(runningLease(), { stopCause: "timeout", end: "grace_ended" });
  lease.log.appendValue('{"value":1}');
  lease.setStepCall({ stepsJson: "[]" });
  assert.deepEqual(takeCall(lease).log, [{ value: 1 }]);
  lease.applyResult(rejection("stale_lease"), 0);

  lease.log.appendText("late");
  lease.setStepCall({ stepsJson: "[]", receipt: { received: 5, emitted: 1 } });
  assert.deepEqual(takeCall(lease).receipt, { received: 0, emitted: 1 });
});

test("reject_suspension_ends_the_attempt_according_to_the_code", () => {
  const calls = ["queue_full", "forbidden", "canceling"].map((code) => {
    const lease = Object.assign(startedLease(), { outcome: { type: "suspension", stepsJson: "[]" } });
    takeCall(lease);
    lease.applyResult(rejection(code), 0);
    const call = takeCall(lease);
    return `${call.do} ${call.cause ?? call.retryable}`;
  });
  assert.deepEqual(calls, ["finish true", "finish false", "release interrupted"]);
});
