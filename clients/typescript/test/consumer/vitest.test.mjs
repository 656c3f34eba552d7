/* global test, vi */

import assert from "node:assert/strict";
import * as library from "raftq";
import { startNode, TestRaftq } from "raftq/testing";
import runInline from "./inline.cjs";
import runScenario from "./scenario.cjs";

vi.useFakeTimers();

test("drain_in_the_inline_mode_runs_the_jobs", async () => {
  assert.deepEqual(await runInline(new TestRaftq(), library), { isArray: true });
  assert.equal(vi.getTimerCount(), 0);
});

test("run_on_a_real_node_runs_the_jobs", async () => {
  const node = await startNode();
  await runScenario(assert, node.raftq, library).finally(node.stop);
});

test("import_after_faking_the_timers_still_uses_real_timers", async () => {
  const [copy, testing] = [await import("raftq-copy"), await import("raftq-copy/testing")];
  assert.deepEqual(await runInline(new testing.TestRaftq(), copy), { isArray: true });
});
