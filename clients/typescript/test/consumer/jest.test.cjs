const assert = require("node:assert/strict");
const runInline = require("./inline.cjs");
const runScenario = require("./scenario.cjs");
const runSuspension = require("./suspension.cjs");

test("suspend_with_unawaited_branches_is_no_unhandled_rejection", async () => {
  const node = await require("raftq/testing").startNode();
  const result = await runSuspension(node.raftq, require("raftq")).finally(node.stop);
  expect(result).toStrictEqual(["reminder", "chained", "slow"]);
});

describe.each([
  ["real timers", () => undefined, () => undefined],
  ["fake timers after the import", () => undefined, () => jest.useFakeTimers()],
  ["fake timers before the import", () => jest.useFakeTimers(), () => undefined],
])("%s", (_, beforeImport, afterImport) => {
  let library, testing;
  beforeEach(() => {
    jest.resetModules();
    beforeImport();
    library = require("raftq");
    testing = require("raftq/testing");
    afterImport();
  });
  afterEach(() => jest.useRealTimers());

  test("drain_in_the_inline_mode_runs_the_jobs", async () => {
    expect(await runInline(new testing.TestRaftq(), library)).toStrictEqual({ isArray: true });
  });

  test("run_on_a_real_node_runs_the_jobs", async () => {
    const node = await testing.startNode();
    await runScenario(assert, node.raftq, library).finally(node.stop);
  });
});
