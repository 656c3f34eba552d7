/** The parts of the worker that need its real thread and a real node. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, rmSync } from "node:fs";
import { open } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { after, before, test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { z } from "zod";
import { freePorts, HOST, startCluster } from "./support/cluster.js";
import { until } from "./support/until.js";

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

function setUp(t, options = {}) {
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000, ...options });
  t.after(() => raftq.close());
  return { raftq, task: defineJob("task", { queue: randomUUID() }) };
}

/** Runs the CLI, and blocks the event loop until the CLI exits. */
function runCli(...args) {
  return execFileSync(process.env.RAFTQ_BIN, ["--server", cluster.servers[0], "--timeout", "60s", ...args], {
    encoding: "utf8",
    stdio: "pipe",
  });
}

test("block_event_loop_still_reports_progress_and_detects_cancellation", async (t) => {
  const { raftq, task } = setUp(t);
  let cause;
  const worker = raftq.worker().handle(task, (_, job) => {
    const deadline = performance.now() + 60_000;
    job.progress("blocking");
    while (!runCli("--json", "show", String(job.id)).includes("blocking")) assert.ok(performance.now() < deadline);
    runCli("cancel", "--kill", String(job.id));
    try {
      while (performance.now() < deadline) job.throwIfAborted();
    } catch (error) {
      cause = error.cause;
    }
  });

  const job = await raftq.submit(task);
  void worker.run();
  await until(() => cause);

  assert.equal(cause, "canceled");
  await assert.rejects(job.result(), { status: "canceled" });
});

test("block_event_loop_returns_unstarted_jobs_and_runs_them_once_after_recovery", async (t) => {
  const { raftq, task } = setUp(t);
  // With a schema, the handler blocks after an `await`.
  const checked = defineJob("task", { ...task.defaults, schema: z.string(), rerunOnLoss: false });
  const jobs = await raftq.submitAll(["block", "second", "third"].map((label) => checked.with(label)));
  const isQueued = ({ id }) => JSON.parse(runCli("--json", "show", String(id))).status === "queued";
  const runs = [];

  const worker = raftq.worker({ concurrency: 4 }).handle(checked, (label, job) => {
    runs.push(`${label} ${job.attempt}`);
    const deadline = performance.now() + 60_000;
    while (label === "block" && !jobs.slice(1).every(isQueued)) {
      assert.ok(performance.now() < deadline);
      // This call receives the lease thread's messages, but must not count as a sign of recovery.
      job.throwIfAborted();
    }
  });

  void worker.run();
  await Promise.all(jobs.map((job) => job.result()));
  assert.deepEqual(runs, ["block 1", "second 1", "third 1"]);
});

test("block_event_loop_past_the_time_limit_fails_with_time", async (t) => {
  const { raftq, task } = setUp(t);
  const worker = raftq.worker({ onFailed: () => undefined }).handle(task, (_, job) => {
    for (const deadline = performance.now() + 60_000; performance.now() < deadline;) job.throwIfAborted();
  });
  const job = await raftq.submit(task, null, { timeLimitMs: 1_000 });
  void worker.run();
  await assert.rejects(job.result(), { status: "buried", reason: "time" });
});

test("block_thread_pool_still_reconnects_to_a_hostname", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "raftq-fifo-"));
  const fifo = join(directory, "fifo");
  execFileSync("mkfifo", [fifo]);

  const sockets = [];
  const proxy = createServer((socket) => {
    sockets.push(socket);
    pipeline(socket, connect(cluster.servers[0].split(":")[1], HOST), socket, () => undefined);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const { raftq, task } = setUp(t);
  const job = await raftq.submit(task);

  const { raftq: proxied } = setUp(t, { servers: `localhost:${proxy.address().port}` });
  t.after(() => proxy.close());
  t.after(() => rmSync(directory, { recursive: true }));
  const worker = proxied.worker().handle(task, async (_, { progress }) => {
    // Each open occupies a thread until the FIFO has a writer.
    const readers = Array.from({ length: Number(process.env.UV_THREADPOOL_SIZE ?? 4) }, () => open(fifo));
    try {
      for (const socket of sockets) socket.destroy();
      progress("reconnected");
      return await until(async () => (await job.info()).progress);
    } finally {
      const writer = openSync(fifo, "r+");
      for (const reader of readers) await (await reader).close();
      closeSync(writer);
    }
  });

  void worker.run();
  assert.equal(await job.result(), "reconnected");
  assert.equal((await job.info()).attempts, 1);
});

test("run_with_an_invalid_queue_rejects", async (t) => {
  const { raftq, task } = setUp(t);
  const worker = raftq.worker({ queues: ["bad queue"] }).handle(task, () => null);
  const details = { field: "queues", cause: "malformed", kind: "queue_name" };
  await assert.rejects(worker.run(), { code: "invalid", details });
});

test("run_without_a_cluster_reports_the_outage_and_keeps_running", async (t) => {
  const [port] = await freePorts(1);
  const { raftq, task } = setUp(t, { servers: `${HOST}:${port}`, timeoutMs: 100 });
  const errors = [];
  const worker = raftq.worker({ onError: (error) => errors.push(error) }).handle(task, () => null);
  const controller = new AbortController();
  const run = worker.run({ signal: controller.signal });
  await until(() => errors.length > 0);
  assert.equal(errors[0].code, "unreachable");
  assert.equal(worker.running, true);
  controller.abort();
  await run;
});

test("configure_worker_incorrectly_is_invalid", async (t) => {
  const { raftq, task } = setUp(t);
  for (const options of [
    { concurrency: 0 },
    { concurrency: 1.5 },
    { slots: 2 },
    { queues: "mail" },
    { graceMs: NaN },
  ]) {
    assert.throws(() => raftq.worker(options), { code: "invalid" });
  }
  await assert.rejects(raftq.worker().run(), { code: "invalid" });
  const worker = raftq.worker().handle(task, () => 1);
  assert.throws(() => worker.handle(defineJob("task"), () => 2), { code: "invalid" });
});

test("configure_running_worker_says_to_do_so_before_run", async (t) => {
  const { raftq, task } = setUp(t);
  const worker = raftq.worker().handle(task, () => null);
  void worker.run();
  assert.throws(() => worker.handle(defineJob("late"), () => null), /register handlers before you call run/);
  assert.throws(() => worker.use((_, next) => next()), /add middleware before you call run/);
  await assert.rejects(worker.run(), /call stop\(\) first/);
});
