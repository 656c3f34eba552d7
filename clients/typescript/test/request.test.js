import assert from "node:assert/strict";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { startNode } from "raftq/testing";
import { serve } from "./support/serve.js";
import { until } from "./support/until.js";

let node;
before(async () => (node = await startNode()));
after(() => node.stop());

test("request_with_each_method_reaches_the_route", async () => {
  const { raftq } = node;
  const { id } = await raftq.submit(defineJob("task"), 2n ** 63n, { queue: "a/b" });
  assert.equal((await raftq.request("PUT", "/v1/queues/a%2Fb", { body: { paused: true } })).paused, true);
  await raftq.request("PATCH", `/v1/jobs/${id}`, { body: { name: "a+b & c" } });
  const { jobs } = await raftq.request("GET", "/v1/jobs?fields=id,ops", {
    query: { name: "a+b & c", after: undefined },
  });
  assert.equal(jobs[0].id, id);
  assert.equal(jobs[0].ops[0].args, 2n ** 63n);
  assert.equal((await raftq.request("POST", `/v1/jobs/${id}/cancel`)).job.status, "canceled");
  await raftq.request("DELETE", `/v1/jobs/${id}`);
  await assert.rejects(raftq.request("GET", `/v1/jobs/${id}`), { code: "not_found", details: { id } });
});

test("request_with_bad_input_is_invalid", async () => {
  for (const args of [
    ["get", "/v1/queues"],
    ["GET", "v1/queues"],
    ["GET", "/v1/groups/a b"],
    ["GET", "/v1/queues", { body: {} }],
    ["GET", "/v1/queues", { params: {} }],
    ["GET", "/v1/jobs", { query: { wait_ms: "soon" } }],
    ["POST", "/v1/jobs", { body: { kind: "task", queue: "bad queue" } }],
  ]) {
    await assert.rejects(node.raftq.request(...args), { code: "invalid" }, JSON.stringify(args));
  }
});

test("request_long_poll_beyond_the_timeout_gets_its_response", async (t) => {
  const raftq = new Raftq({ servers: node.server, timeoutMs: 1_000 });
  t.after(() => raftq.close());
  const { id } = await node.raftq.submit(defineJob("task"), null, { queue: "idle" });
  const { version } = await node.raftq.request("GET", `/v1/jobs/${id}`);
  const polls = [
    () => raftq.request("GET", "/v1/jobs", { query: { queue: "empty", wait_ms: 2_000 } }),
    () => raftq.request("GET", `/v1/jobs/${id}/wait?since=${version}&timeout_ms=2000`),
    () => raftq.request("POST", "/v1/claim", { body: { worker: { id: "w" }, queues: ["empty"], wait_ms: 2_000 } }),
  ];
  // A stalled machine can make a correct client time out, but an incorrect client always does.
  const [listed, waited, claimed] = await Promise.all(polls.map((poll) => until(() => poll().catch(() => undefined))));
  assert.deepEqual(listed.jobs, []);
  assert.equal(waited.unchanged, true);
  assert.deepEqual(claimed.jobs, []);
});

test("request_with_a_lost_response_fails_over_with_the_same_key_and_token", async (t) => {
  const tries = new Set();
  const record = async (request) =>
    tries.add(`${request.headers.authorization} ${request.headers["idempotency-key"]} ${await text(request)}`);
  const dying = await serve(t, (request, response) => record(request).then(() => response.destroy()));
  const healthy = await serve(t, (request, response) => record(request).then(() => response.end('{"max":4}')));
  const raftq = new Raftq({ servers: [dying, healthy], token: "secret", timeoutMs: 60_000 });
  t.after(() => raftq.close());
  assert.deepEqual(await raftq.request("PUT", "/v1/limits/smtp", { body: { max: 4 } }), { max: 4 });
  assert.match([...tries].join("\n"), /^Bearer secret \S+\/1 {"max":4}$/);
});

test("count_with_a_filter_selects_by_kind", async () => {
  await node.raftq.submitAll(["mail", "sms", "mail"].map((kind) => defineJob(kind).with(null)));
  assert.equal(await node.raftq.countJobs({ filter: 'kind = "mail"' }), 2);
});
