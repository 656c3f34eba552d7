/** A value arrives equal, or fails where it is sent. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { runInNewContext } from "node:vm";
import { defineJob } from "raftq";
import { z } from "zod";
import { startCluster } from "./support/cluster.js";
import { startWorkflow } from "./support/workflow.js";

const NO_BACKOFF = { baseMs: 0, capMs: 0 };
const LEAVES = [
  null,
  true,
  0,
  -1.5,
  1e300,
  5e-324,
  2 ** 53 - 1,
  2n ** 64n,
  -(10n ** 30n),
  "",
  '\0"\\😀',
  "9".repeat(20),
];
const KEYS = ["", "a", "1", "type", "__proto__", "😀"];

const LOSSY = {
  nan: NaN,
  infinity: -Infinity,
  map: new Map([[1, 2]]),
  foreignMap: runInNewContext("new Map([[1, 2]])"),
  set: new Set([1]),
  weakMap: new WeakMap(),
  promise: Promise.resolve(),
  hole: new Array(1),
  function: () => 1,
  symbol: Symbol("a"),
  invalidDate: new Date(NaN),
  regExp: /a/,
  error: new Error("lost"),
  buffer: Buffer.from("a"),
  typedArray: new Uint8Array(1),
  arrayBuffer: new ArrayBuffer(1),
  iterator: [1].values(),
  headers: new Headers({ a: "1" }),
  halfPair: "\ud83d",
  deep: JSON.parse("[".repeat(200) + "]".repeat(200)),
  huge: "x".repeat(17 << 20),
};

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

/** Returns a function that generates nested values from a fixed seed. */
function createGenerator(seed) {
  const below = (count) => (seed = (seed * 48_271) % 2_147_483_647) % count;
  return function generate(depth) {
    if (depth === 0 || below(4) === 0) return LEAVES[below(LEAVES.length)];
    const members = Array.from({ length: below(5) }, () => generate(depth - 1));
    return below(2) ? members : Object.fromEntries(members.map((member) => [KEYS[below(KEYS.length)], member]));
  };
}

async function sendThroughEveryChannel(t, value) {
  const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
    const stored = await job.step("copy", () => value);
    return [job.payload, stored, await job.waitFor("value"), value];
  });
  const job = await raftq.submit(flow, value);
  await job.sendSignal("value", value);
  return job.result();
}

test("send_generated_values_arrive_equal", async (t) => {
  const generate = createGenerator(1);
  const values = Array.from({ length: 300 }, () => generate(4));
  assert.deepEqual(await sendThroughEveryChannel(t, values), Array(4).fill(values));
});

test("send_values_with_a_documented_conversion_arrive_converted", async (t) => {
  class Order {
    id = 7;
  }
  const sent = [new Date(0), new URL("http://a/"), new Order(), { absent: undefined }, undefined, 5n];
  const expected = ["1970-01-01T00:00:00.000Z", "http://a/", { id: 7 }, {}, null, 5];
  assert.deepEqual(await sendThroughEveryChannel(t, sent), Array(4).fill(expected));
});

test("progress_with_half_a_surrogate_pair_keeps_the_checkpoint_and_the_stream", async (t) => {
  const { raftq, flow } = startWorkflow(t, cluster, (job) => {
    if (job.attempt > 1) return job.checkpoint;
    job.emit("token");
    job.saveCheckpoint(7);
    job.progress("\\ud83d \ud83d");
    throw new Error("try again");
  });
  const job = await raftq.submit(flow, null, { retries: 1, backoff: NO_BACKOFF });
  assert.equal(await job.result(), 7);
  assert.equal((await Array.fromAsync(job.stream()))[0].value, "token");
});

test("save_checkpoint_unstorable_value_throws", async (t) => {
  const { raftq, flow } = startWorkflow(t, cluster, (job) => {
    for (const value of [LOSSY.halfPair, LOSSY.deep])
      assert.throws(() => job.saveCheckpoint(value), { code: "invalid" });
  });
  await (await raftq.submit(flow, null)).result();
});

test("send_lossy_payload_or_signal_throws", async (t) => {
  const { raftq, flow } = startWorkflow(t, cluster, assert.fail);
  const job = await raftq.submit(flow, null, { delayMs: 3_600_000 });

  for (const [name, value] of Object.entries(LOSSY)) {
    const expected = { code: name === "huge" ? "too_large" : "invalid" };
    await assert.rejects(raftq.submit(flow, { value }), expected, name);
    await assert.rejects(job.sendSignal("value", { value }), expected, name);
  }
});

test("return_lossy_result_fails_without_a_retry", async (t) => {
  const { raftq, flow } = startWorkflow(t, cluster, (job) => ({ value: LOSSY[job.payload] }));

  for (const name of Object.keys(LOSSY)) {
    const job = await raftq.submit(flow, name, { retries: 3, backoff: NO_BACKOFF });
    await assert.rejects(job.result(), { reason: "invalid_result" }, name);
    assert.equal((await job.info()).attempts, 1, name);
  }
});

test("return_lossy_step_result_fails_the_step_without_a_retry", async (t) => {
  const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
    const error = await job.step("load", () => ({ value: LOSSY[job.payload] })).catch((error) => error);
    return [error.reason, job.attempt];
  });

  for (const name of Object.keys(LOSSY)) {
    const job = await raftq.submit(flow, name, { retries: 3, backoff: NO_BACKOFF });
    assert.deepEqual(await job.result(), ["invalid_result", 1], name);
  }
});

test("submit_payload_that_the_schema_rejects_after_decoding_throws", async (t) => {
  const request = defineJob("remind", { schema: z.date() }).with(new Date());
  const { raftq, flow } = startWorkflow(t, cluster, (job) => job.child("remind", request));
  const expected = { code: "invalid", message: /z\.coerce\.date/ };

  await assert.rejects(raftq.submit(request.definition, request.payload), expected);
  await assert.rejects(raftq.submitAll([request]), expected);
  await assert.rejects((await raftq.submit(flow)).result(), { message: expected.message });
});

test("submit_payload_that_middleware_encodes_is_not_checked_after_decoding", async (t) => {
  const { raftq } = startWorkflow(t, cluster, assert.fail);
  raftq.use(({ jobs }, next) => {
    for (const job of jobs) job.payload = { $date: job.payload.getTime() };
    return next();
  });

  const job = await raftq.submit(defineJob("remind", { schema: z.date() }), new Date(5));

  assert.deepEqual((await job.info()).payload, { $date: 5 });
});

test("submit_reused_payload_through_asynchronous_middleware_keeps_each_value", async (t) => {
  const { raftq } = startWorkflow(t, cluster, assert.fail);
  raftq.use((_submission, next) => Promise.resolve().then(next));
  const payload = {};

  const jobs = await Promise.all([1, 2].map((id) => raftq.submit(defineJob("ship"), Object.assign(payload, { id }))));

  assert.deepEqual((await jobs[0].info()).payload, { id: 1 });
});

test("read_result_that_a_python_worker_has_discarded_throws", async (t) => {
  const { raftq, flow } = startWorkflow(t, cluster, (job) =>
    job.payload === "child"
      ? { $raftq: "discarded", value: "Order is not JSON serializable" }
      : job.child("load", flow.with("child")),
  );
  const discarded = { code: "result_discarded", message: /Order is not JSON serializable/ };

  const child = await raftq.submit(flow, "child", { groups: [flow.defaults.queue] });
  const parent = await raftq.submit(flow, "parent");

  await assert.rejects(child.result(), discarded);
  const [member] = await Array.fromAsync(raftq.group(flow.defaults.queue).results());
  assert.throws(() => member.result(), discarded);
  await assert.rejects(parent.result(), { reason: "step_failed", error: discarded.message });
});
