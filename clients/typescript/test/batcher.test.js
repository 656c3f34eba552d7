import assert from "node:assert/strict";
import { test } from "node:test";
import { RaftqError } from "raftq";
import { SubmitBatcher } from "../dist/submit/batcher.js";
import { FakeTransport } from "./support/fake-transport.js";

const TIMEOUT_MS = 10_000;
/** Submitted one at a time, these jobs reach the limit of requests in flight. */
const FILLERS = [11, 12, 13, 14, 15, 16, 17, 18];

/** Each job is a number, and each outcome is that number or an error code. */
function setUp(t) {
  const clock = { now: 0 };
  t.mock.method(performance, "now", () => clock.now);
  const transport = new FakeTransport();
  const batcher = new SubmitBatcher(transport, TIMEOUT_MS);
  const submit = (id, signal) =>
    batcher.submit(String(id), signal).then(
      (result) => result.id,
      (error) => error.code ?? error,
    );
  return { clock, transport, submit };
}

/** Queues job 1 at 1 s and job 2 at 5 s behind requests that time out, and lets the deadline of job 1 pass. */
async function expireFirstOfTwo(t, { uncertain, code }) {
  const { clock, transport, submit } = setUp(t);
  const expire = ({ call, reject }) => {
    Object.assign(call, { expired: true, uncertain });
    reject(new RaftqError(code, "expired"));
  };
  const outcomes = [];
  for (const [id, at] of [...FILLERS.map((filler) => [filler, 0]), [1, 1_000], [2, 5_000]]) {
    clock.now = at;
    outcomes.push(submit(id));
    await transport.batches();
  }
  clock.now = TIMEOUT_MS;
  transport.sends.splice(0).forEach(expire);
  await transport.batches();
  clock.now = 1_000 + TIMEOUT_MS;
  expire(transport.sends[0]);
  return { transport, first: outcomes.at(-2), second: outcomes.at(-1) };
}

test("submit_at_the_request_limit_merges_the_waiting_calls", async (t) => {
  const { transport, submit } = setUp(t);
  const outcomes = [];
  for (const id of [...FILLERS, 1, 2]) {
    outcomes.push(submit(id));
    await transport.batches();
  }
  const separate = FILLERS.map((id) => [id]);
  assert.deepEqual(await transport.batches(), separate);
  transport.sends[0].accept();
  assert.deepEqual(await transport.batches(), [...separate, [1, 2]]);
  transport.sends.forEach((send) => send.accept());
  assert.deepEqual(await Promise.all(outcomes), [...FILLERS, 1, 2]);
});

test("submit_more_than_a_batch_splits_at_1000_jobs", async (t) => {
  const { transport, submit } = setUp(t);
  for (let id = 1; id <= 1_200; id += 1) void submit(id);
  assert.deepEqual(
    (await transport.batches()).map((batch) => batch.length),
    [1_000, 200],
  );
});

test("abort_before_or_after_sending_affects_only_that_caller", async (t) => {
  const { transport, submit } = setUp(t);
  const [early, late] = [new AbortController(), new AbortController()];
  const outcomes = [submit(1, early.signal), submit(2, late.signal), submit(3)];
  early.abort("early");
  assert.deepEqual(await transport.batches(), [[2, 3]]);
  late.abort("late");
  transport.sends[0].accept();
  assert.deepEqual(await Promise.all(outcomes), ["early", "late", 3]);
});

test("expire_unapplied_batch_resends_only_the_remaining_jobs", async (t) => {
  const { transport, first, second } = await expireFirstOfTwo(t, { uncertain: false, code: "unreachable" });
  assert.deepEqual(await transport.batches(), [[1, 2], [2]]);
  transport.sends[1].accept();
  assert.deepEqual([await first, await second], ["unreachable", 2]);
});

test("expire_uncertain_batch_resumes_the_same_call", async (t) => {
  const { transport, first, second } = await expireFirstOfTwo(t, { uncertain: true, code: "outcome_unknown" });
  await transport.batches();
  assert.equal(transport.sends[1].call, transport.sends[0].call);
  assert.equal(transport.sends[1].deadline, 15_000);
  transport.sends[1].accept();
  assert.deepEqual([await first, await second], ["outcome_unknown", 2]);
});

test("reject_whole_batch_as_invalid_resends_each_job_alone", async (t) => {
  const { transport, submit } = setUp(t);
  const outcomes = [submit(1), submit(2)];
  await transport.batches();
  transport.sends[0].reject(new RaftqError("invalid", "bad job"));
  assert.deepEqual(await transport.batches(), [[1, 2], [1], [2]]);
  transport.sends[1].reject(new RaftqError("invalid", "bad job"));
  transport.sends[2].accept();
  assert.deepEqual(await Promise.all(outcomes), ["invalid", 2]);
});
