import assert from "node:assert/strict";
import { performance } from "node:perf_hooks";
import { test } from "node:test";
import { afterBatch, scheduleBatch, scheduleEach } from "../dist/callbacks.js";

test("schedule_batch_reports_together_unless_a_job_blocks", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const events = [];
  const job = (name, blockedMs) => async () => {
    await Promise.resolve();
    now += blockedMs;
    events.push(`run ${name}`);
    afterBatch(() => events.push(`report ${name}`));
  };

  scheduleBatch([job("a", 0), job("b", 1_000), job("c", 0), job("d", 0)]);
  await new Promise((resolve) => scheduleEach([job("e", 0), job("f", 0), resolve]));

  assert.deepEqual(events, [
    ...["run a", "run b", "report a", "report b"],
    ...["run c", "run d", "report c", "report d"],
    ...["run e", "report e", "run f", "report f"],
  ]);
});
