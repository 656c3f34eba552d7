/* global test, vi */

import assert from "node:assert/strict";
import * as library from "raftq";
import { startNode, TestRaftq } from "raftq/testing";
import runScenario from "./scenario.cjs";

vi.useFakeTimers();

test("drain_in_the_test_mode_runs_the_jobs", async () => {
  const raftq = new TestRaftq();
  await runScenario(assert, raftq, library, (worker) => raftq.drain(worker));
  assert.equal(vi.getTimerCount(), 0);
});

test("run_on_a_real_node_runs_the_jobs", async () => {
  const node = await startNode();
  await runScenario(assert, node.raftq, library).finally(node.stop);
});

test("import_after_faking_the_timers_still_uses_real_timers", async () => {
  const [copy, testing] = [await import("raftq-copy"), await import("raftq-copy/testing")];
  const raftq = new testing.TestRaftq();
  await runScenario(assert, raftq, copy, (worker) => raftq.drain(worker));
});
