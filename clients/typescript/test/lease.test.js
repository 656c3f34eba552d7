import assert from "node:assert/strict";
import { test } from "node:test";
import { Lease } from "../dist/worker/lease.js";

/** Returns a 3-second lease from a starting claim that was sent at time 0. */
function startedLease() {
  const grant = { job: { id: 7 }, op: { attempts: 1 }, lease: 9, lease_ms: 3_000 };
  return new Lease(1, grant, { heartbeatMs: Infinity }, 0);
}

function runningLease() {
  const lease = startedLease();
  lease.tryRun(0);
  return lease;
}

const takeCall = (lease) => JSON.parse(lease.takeCall(0));

test("run_after_a_slow_claim_renews_the_lease_first", () => {
  const lease = startedLease();
  assert.equal(lease.tryRun(2_500), false);
  assert.equal(takeCall(lease).do, "touch");
  lease.applyResult({ ok: true }, 2_500);
  assert.equal(lease.tryRun(2_600), true);
  assert.deepEqual([lease.dueAt, lease.expiresAt], [3_500, 5_500]);
});

test("retry_unconfirmed_touch_repeats_the_same_log_lines", () => {
  const lease = runningLease();
  lease.appendLog("first");
  const first = takeCall(lease);
  lease.retryLater();
  lease.appendLog("second");
  assert.deepEqual(takeCall(lease), first);
  lease.applyResult({ ok: true }, 0);
  assert.deepEqual(takeCall(lease), { ...first, log: [{ text: "second" }], log_seq: first.log_seq + 1 });
});

test("reject_update_renews_immediately_without_the_update", () => {
  const lease = runningLease();
  lease.setProgress("1");
  takeCall(lease);
  lease.applyResult({ ok: false, error: { code: "too_large", message: "" } }, 100);
  assert.deepEqual([lease.dueAt, lease.expiresAt], [0, 3_000]);
  assert.deepEqual(takeCall(lease), { job: 7, lease: 9, do: "touch" });
});

test("retry_failed_limit_delay_sends_a_plain_snooze", () => {
  const lease = new Lease(1, { job: { id: 7 }, op: {}, lease: 9, lease_ms: 3_000 }, { timeoutMs: 10_000 }, 0);
  lease.outcome = { type: "release", delayMs: 5, limit: true };
  assert.deepEqual([lease.alone, lease.callDeadline(0), takeCall(lease).delay_limit], [true, 1_500, { delay_ms: 5 }]);
  lease.retryLater();
  assert.deepEqual([lease.alone, takeCall(lease)], [false, { job: 7, lease: 9, do: "release", delay_ms: 5 }]);
});
