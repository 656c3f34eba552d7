/** Tests submissions in a transaction, with PostgreSQL, a relay and a node. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import pg from "pg";
import { defineJob, Raftq } from "raftq";
import { createClusterBackend } from "../dist/backend.js";
import { startCluster } from "./support/cluster.js";
import { startPostgres, startRelay } from "./support/outbox.js";

const AsyncFunction = (async () => undefined).constructor;

let cluster, postgres, relay;
/** @type {pg.Pool} */
let pool;

before(async () => {
  [cluster, postgres] = await Promise.all([startCluster(), startPostgres()]);
  relay = await startRelay(postgres.url, cluster.servers);
  pool = new pg.Pool({ connectionString: postgres.url });
});
after(async () => {
  await Promise.all([pool?.end(), relay?.stop()]);
  await Promise.all([cluster?.stop(), postgres?.stop()]);
});

/**
 * Returns a connection, and a definition on a queue that no other test uses. `work` starts a worker for it.
 *
 * @param {import("node:test").TestContext} t
 */
async function setUp(t) {
  const backend = createClusterBackend({ servers: cluster.servers });
  const raftq = new Raftq({ timeoutMs: 60_000 }, backend);
  const db = await pool.connect();
  t.after(() => raftq.close());
  t.after(() => db.release(true));

  const queue = randomUUID();
  const task = defineJob("task", { queue });
  const work = (handler) => void raftq.worker().handle(task, handler).run();
  return { raftq, transport: backend.transport, db, queue, task, work };
}

test("run_the_example_of_the_manual_returns_the_result", async (t) => {
  const { raftq, db, task, work } = await setUp(t);
  const page = readFileSync(new URL("../../../docs/clients/typescript.md", import.meta.url), "utf8");
  const [, example] = page.match(/### Submitting in a transaction[^]*?```ts\n([^]*?)```/);
  await db.query("CREATE TEMPORARY TABLE users (email text)");
  work(({ to }) => ({ receipt: `sent to ${to}` }));

  const run = new AsyncFunction("raftq", "db", "sendMail", "to", `${example} return receipt;`);

  assert.equal(await run(raftq, db, task, "ann"), "sent to ann");
});

test("commit_submits_the_job_as_it_was_at_the_call", async (t) => {
  const { raftq, db, task, work } = await setUp(t);
  let tenant = "acme";
  raftq.use(({ jobs }, next) => {
    for (const job of jobs) job.tenant = tenant;
    return next();
  });
  work((payload, job) => [payload, job.tenant, job.name]);
  const payload = { text: 'nul \0 quote " \u{1f600}', large: 2n ** 63n - 1n };
  const expected = [{ ...payload }, "acme", "plain"];

  await db.query("BEGIN");
  const { id } = await raftq.submitIn(db, task, payload, { spec: { name: "plain" } });
  [tenant, payload.text] = ["globex", "changed"];
  await db.query("COMMIT");

  assert.deepEqual(await raftq.outboxJob(id).result(), expected);
});

test("rollback_submits_nothing_and_a_wait_times_out", async (t) => {
  const { raftq, db, queue, task } = await setUp(t);

  await db.query("BEGIN");
  const dropped = await raftq.submitIn(db, task, "dropped");
  await db.query("ROLLBACK");
  const kept = await raftq.submitIn(pool, task, "kept");

  const { id } = await kept.job();
  const jobs = await Array.fromAsync(raftq.listJobs({ queue }), (job) => [job.id, job.payload]);
  assert.deepEqual(jobs, [[id, "kept"]]);
  await assert.rejects(dropped.result({ timeoutMs: 1 }), { code: "wait_timeout" });
});

test("submit_list_with_a_rejected_job_throws_only_for_that_job", async (t) => {
  const { raftq, db, task } = await setUp(t);
  const unique = randomUUID();

  const [first, rejected, duplicate] = await raftq.submitAllIn(db, [
    task.with(1, { unique }),
    task.with(2, { retries: -1 }),
    task.with(3, { unique }),
  ]);

  await assert.rejects(rejected.result(), { name: "RaftqError", code: "invalid", message: /retries/ });
  assert.equal((await duplicate.job()).id, (await first.job()).id);
});

test("wait_behind_many_missing_rows_succeeds_with_few_connections", async (t) => {
  const { raftq, transport, db, task } = await setUp(t);
  const send = transport.send.bind(transport);
  let [open, mostOpen] = [0, 0];
  transport.send = (...call) => {
    mostOpen = Math.max(mostOpen, ++open);
    return send(...call).finally(() => open--);
  };
  const missing = Promise.allSettled(Array.from({ length: 50 }, () => raftq.outboxJob(randomUUID()).job()));

  await (await raftq.submitIn(db, task, null)).job();
  await raftq.close();

  assert.equal(mostOpen, 32);
  assert.deepEqual(new Set((await missing).map(({ reason }) => reason.code)), new Set(["closed"]));
});

test("submit_with_an_option_that_would_lose_its_meaning_is_refused", async (t) => {
  const { raftq, db, task } = await setUp(t);
  const member = task.with(1, { groups: ["album"] });
  /** @type {[import("raftq").JobOptions, RegExp][]} */
  const cases = [
    [{ dependsOn: [member] }, /cannot depend on another one/],
    [{ dependsOn: [{ group: "album", statuses: "any" }] }, /cannot depend on another one/],
    [{ spec: { depends: [[-1]] } }, /cannot depend on another one/],
    [{ idempotencyKey: "key" }, /invalid idempotencyKey/],
    [{ name: "x".repeat(1024 * 1024) }, /limit is 1 MiB/],
    [{ name: "\ud800" }, /surrogate/],
  ];

  for (const [options, message] of cases) {
    await assert.rejects(raftq.submitAllIn(db, [member, task.with(2, options)]), { message });
  }
});

test("submit_in_a_handler_does_not_match_its_own_key_and_refuses_a_group", async (t) => {
  const { raftq, db, queue: unique, task, work } = await setUp(t);
  work(async () => {
    await assert.rejects(raftq.submitIn(db, task, null, { groups: ["album"] }), { message: /invalid groups/ });
    const next = await raftq.submitIn(db, task, null, { unique, queue: "unserved" });
    return (await next.job()).id;
  });

  const job = await raftq.submit(task, null, { unique });

  assert.notEqual(await job.result(), job.id);
});

test("submit_with_a_database_error_explains_only_a_missing_table", async (t) => {
  const { raftq, db, task } = await setUp(t);

  await db.query("BEGIN; SET LOCAL search_path = nowhere");

  await assert.rejects(raftq.submitIn(db, task, null), { code: "no_outbox", message: /raftq relay/ });
  await assert.rejects(raftq.submitIn(db, task, null), (error) => error instanceof pg.DatabaseError);
});
