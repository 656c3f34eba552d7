import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Api } from "../dist/api.js";
import { Job } from "../dist/job.js";
import { readOutcomes } from "../dist/results.js";

/** Returns the open polls, which stay pending until the test responds, and a function that awaits a job. */
function setUp() {
  const polls = new Set();
  const send = (call, _deadline, signal) => {
    const ids = new URL(call.path, "http://node").searchParams.get("ids").split(",").map(Number);
    const poll = { ids, waitMs: call.settings.waitMs };
    polls.add(poll);
    return new Promise((resolve, reject) => {
      poll.respond = (jobs = []) => resolve({ jobs });
      signal.addEventListener("abort", () => reject(signal.reason));
    }).finally(() => polls.delete(poll));
  };

  const api = new Api({ hasConnected: true, send }, 10_000);
  return { polls, result: (id, options) => new Job(api, id).result(options) };
}

const succeeded = (id) => ({ id, status: "success", outcome: { result: id } });

test("wait_for_many_jobs_rotates_over_four_requests", async () => {
  const { polls, result } = setUp();
  const ids = Array.from({ length: 5_500 }, (_, index) => index + 1);

  const results = Promise.all([...ids, 1].map((id) => result(id)));
  await nextTurn();
  assert.deepEqual(
    [...polls].map(({ ids }) => ids.length),
    [1_000, 1_000, 1_000, 1_000],
  );

  [...polls][0].respond();
  await nextTurn();
  assert.equal(polls.size, 4);
  assert.equal([...polls][3].ids[0], 4_001);

  while (polls.size > 0) {
    for (const poll of polls) poll.respond(poll.ids.map(succeeded));
    await nextTurn();
  }
  assert.deepEqual(await results, [...ids, 1]);
});

test("wait_for_jobs_one_by_one_merges_the_requests", async () => {
  const { polls, result } = setUp();
  for (const id of [1, 2, 3, 4, 5]) {
    void result(id);
    await nextTurn();
  }
  assert.deepEqual(
    [...polls].map(({ waitMs }) => waitMs),
    [5_000, 5_000, 5_000, 100],
  );
  for (const poll of [...polls]) {
    poll.respond();
    await nextTurn();
  }
  assert.deepEqual(
    [...polls].map(({ ids, waitMs }) => [ids.toSorted(), waitMs]),
    [[[1, 2, 3, 4, 5], 5_000]],
  );
});

test("wait_after_a_retry_ignores_the_failure_in_an_earlier_poll", async () => {
  const { polls, result } = setUp();
  const beforeRetry = assert.rejects(result(1), { name: "JobFailedError" });
  await nextTurn();

  const afterRetry = result(1);
  await nextTurn();
  assert.equal(polls.size, 1);

  [...polls][0].respond([{ id: 1, status: "buried", outcome: { error: null, summary: null } }]);
  await beforeRetry;
  await nextTurn();

  [...polls][0].respond([succeeded(1)]);
  assert.equal(await afterRetry, 1);
});

test("abort_wait_closes_the_request_only_after_its_last_caller", async () => {
  const { polls, result } = setUp();
  const controllers = [new AbortController(), new AbortController()];
  const waits = controllers.map(({ signal }) => assert.rejects(result(1, { signal }), { name: "AbortError" }));
  const sizes = [];

  for (const controller of controllers) {
    await nextTurn();
    controller.abort();
    await nextTurn();
    sizes.push(polls.size);
  }

  await Promise.all(waits);
  assert.deepEqual(sizes, [1, 0]);
});

test("wait_for_last_job_of_a_poll_aborts_nothing", async (t) => {
  const { polls, result } = setUp();
  const abort = t.mock.method(AbortController.prototype, "abort");
  const finished = result(1);
  await nextTurn();
  [...polls][0].respond([succeeded(1)]);
  assert.equal(await finished, 1);
  await nextTurn();
  assert.equal(abort.mock.callCount(), 0);
  assert.equal(polls.size, 0);
});

test("wait_with_malformed_response_fails_and_stops_polling", async () => {
  const { polls, result } = setUp();
  const failed = assert.rejects(result(1), TypeError);
  await nextTurn();
  [...polls][0].respond(null);
  await failed;
  await nextTurn();
  assert.equal(polls.size, 0);
});

test("read_results_with_deleted_jobs_reports_each_as_an_error", async () => {
  const pages = {
    first: { results: [], deleted: 2, next: "second" },
    second: { results: [{ id: 1, status: null }], deleted: 0, next: null },
  };
  const outcomes = readOutcomes(async (after = "first") => pages[after]);
  const { value } = await outcomes.next();
  assert.throws(() => value.result(), { code: "result_deleted" });
  await assert.rejects(outcomes.next(), { code: "result_deleted", details: { deleted: 2 } });
});
