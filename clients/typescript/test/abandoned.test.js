/** How long a replay waits for its handler to give up a step again. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { monotonicNow } from "../dist/timers.js";
import { SuspensionRule } from "../dist/workflow/suspension.js";

const DAY_MS = 86_400_000;

/** Returns whether a step that was abandoned after a day is still held once the pending work timeout has passed. */
function isHeld({ type, hasWork = false, hasAwaitedStep = true }) {
  const work = { mightBePending: () => hasWork, isWatchedFromStart: true };
  const rule = new SuspensionRule({ pendingWorkTimeoutMs: 0, work });
  const notBefore = rule.holdAbandonedStep({ type, durationMs: DAY_MS }, { hasAwaitedStep });
  const now = monotonicNow();
  return notBefore() > now;
}

test("replay_abandoned_wait_in_idle_handler_ignores_its_duration", () => {
  for (const type of ["signal", "sleep", "children"]) assert.equal(isHeld({ type }), false, type);
});

test("replay_abandoned_wait_in_busy_handler_allows_its_duration", () => {
  assert.equal(isHeld({ type: "signal", hasWork: true }), true);
  assert.equal(isHeld({ type: "signal", hasAwaitedStep: false }), true);
});

test("replay_abandoned_code_allows_its_duration", () => {
  assert.equal(isHeld({ type: "run" }), true);
});
