/** Submits, runs and reads plain jobs on a real node. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, JobFailedError, PermanentError, Raftq, RetryError, Snooze } from "raftq";
import { z } from "zod";
import { Api } from "../dist/api.js";
import { startCluster } from "./support/cluster.js";
import { aborted, until } from "./support/until.js";

const HOUR_MS = 3_600_000;

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

/** Matches an `invalid` error with these details. */
const isInvalid = (details) => (error) =>
  error.code === "invalid" && Object.entries(details).every(([name, value]) => error.details[name] === value);

const createClient = () => new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });

/** Returns a client, a definition with its own queue, and a function that starts a worker for that definition. */
function setUp(t, defaults = {}) {
  const raftq = createClient();
  t.after(() => raftq.close());
  const task = defineJob("task", { queue: randomUUID(), ...defaults });
  const work = (handler, options = {}) => {
    const worker = raftq.worker({ onFailed: () => undefined, ...options }).handle(task, handler);
    void worker.run();
    return worker;
  };
  return { raftq, task, work };
}

test("submit_concurrently_gives_each_caller_its_own_outcome", async (t) => {
  const { raftq, task, work } = setUp(t);
  work((payload) => payload, { concurrency: 8 });
  const payloads = [2n ** 64n - 1n, "nul \0", null, ...Array.from({ length: 50 }, (_, n) => ({ n }))];
  const results = payloads.map(async (payload) => (await raftq.submit(task, payload)).result());
  await Promise.all([
    assert.rejects(raftq.submit(task, 1, { queue: "bad queue" }), isInvalid({ field: "queue" })),
    assert.rejects(raftq.submit(task, NaN), { code: "invalid", details: { field: "payload" } }),
    assert.rejects(raftq.submit(task, 1, { attempts: 3 }), { code: "invalid", details: { field: "attempts" } }),
    assert.rejects(raftq.submit(task, "x".repeat(17 << 20)), { code: "too_large" }),
  ]);
  assert.deepEqual(await Promise.all(results), payloads);
});

test("submit_twice_with_a_key_creates_one_job", async (t) => {
  const { raftq, task } = setUp(t);
  const key = randomUUID();
  const [first, second] = await Promise.all([1, 2].map((n) => raftq.submit(task, n, { unique: key })));
  assert.equal(second.id, first.id);
  assert.equal(first.existed, false);
  assert.equal(second.existed, true);

  const { id } = await raftq.submit(task, 1, { idempotencyKey: key });
  assert.equal((await raftq.submit(task, 1, { idempotencyKey: key })).id, id);
  await assert.rejects(raftq.submit(task, 2, { idempotencyKey: key }), { code: "conflict" });
});

test("submit_all_with_dependencies_and_priorities_runs_in_order", async (t) => {
  const { raftq, task, work } = setUp(t);
  const group = randomUUID();
  const low = task.with("low", { priority: "low", groups: [group] });
  const jobs = await raftq.submitAll([
    low,
    task.with("after low", { dependsOn: [low], priority: -20, groups: [group] }),
    task.with("after group", { dependsOn: [{ group, statuses: "any" }], priority: -30 }),
    task.with("normal"),
  ]);
  const order = [];
  work((label) => order.push(label));
  await Promise.all(jobs.map((job) => job.result()));
  assert.deepEqual(order, ["normal", "low", "after low", "after group"]);
});

test("submit_batch_with_an_invalid_job_is_atomic_only_in_submit_all", async (t) => {
  const { raftq, task } = setUp(t);
  const good = task.with(1, { unique: randomUUID() });
  const bad = task.with(2, { queue: "bad queue" });
  await assert.rejects(raftq.submitAll([good, bad]), isInvalid({ field: "queue", index: 1 }));

  const outcomes = await raftq.submitEach([good, task.with(NaN), bad, task.with(3, { dependsOn: [good] })]);
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ["fulfilled", "rejected", "rejected", "fulfilled"],
  );
  assert.equal(outcomes[0].value.existed, false);
  assert.equal((await outcomes[3].value.info()).status, "blocked");
  assert.deepEqual(await raftq.submitAll([]), []);
});

test("throw_retry_error_passes_the_checkpoint_to_the_next_attempt", async (t) => {
  const { raftq, task, work } = setUp(t, { retries: 1, backoff: { baseMs: HOUR_MS, capMs: HOUR_MS } });
  work((_, { attempt, checkpoint, saveCheckpoint }) => {
    if (attempt > 1) return { attempt, checkpoint };
    saveCheckpoint({ page: 4 });
    throw new RetryError("try again", { delayMs: 0 });
  });
  assert.deepEqual(await (await raftq.submit(task)).result(), { attempt: 2, checkpoint: { page: 4 } });
});

test("throw_permanent_error_skips_retries_until_a_manual_retry", async (t) => {
  const { raftq, task, work } = setUp(t, { retries: 5 });
  let calls = 0;
  work(() => {
    if (++calls === 1) throw new PermanentError("no such user");
  });
  const job = await raftq.submit(task);
  await assert.rejects(job.result(), (error) => error instanceof JobFailedError && /no such user/.test(error.message));
  await job.retry();
  assert.equal(await job.result(), null);
});

test("hold_is_lifted_only_by_unhold_and_rerun_makes_a_copy", async (t) => {
  const { raftq, task, work } = setUp(t);
  const job = await raftq.submit(task);
  const next = await raftq.submit(task, null, { dependsOn: [{ job, statuses: ["succeeded", "failed"] }] });
  await job.hold();
  await assert.rejects(job.result(), { state: "on_hold", message: /\(on hold\)/ });
  await assert.rejects(job.retry(), { code: "conflict" });
  await job.unhold();
  work(() => 7);
  assert.equal(await next.result(), 7);
  const copy = await next.rerun();
  assert.ok(copy.id > next.id);
  assert.equal(await copy.result(), 7);
});

test("fail_without_a_hook_logs_each_failed_attempt_but_no_snooze", async (t) => {
  const { raftq, task, work } = setUp(t, { retries: 1 });
  const log = t.mock.method(console, "error", () => undefined);
  const errors = [
    new Snooze(0),
    new RetryError("busy", { delayMs: 0 }),
    Object.assign(new Error("down"), { token: "secret" }),
  ];
  work((_, { attempt }) => Promise.reject(errors[attempt - 1]), { onFailed: undefined });

  const job = await raftq.submit(task);
  await assert.rejects(job.result(), JobFailedError);

  const lines = log.mock.calls.map((call) => call.arguments.join(" "));
  assert.equal(lines.length, 2);
  assert.match(lines[0], new RegExp(`^raftq: job ${job.id} \\(task\\) failed on attempt 2: .*busy`));
  assert.match(lines[1], /attempt 3: Error: down\n +at /);
  assert.doesNotMatch(lines[1], /secret/);
  const fields = { jobId: job.id, kind: "task", attempt: 3, reason: "error", isFinal: true };
  assert.deepEqual(log.mock.calls[1].arguments[1], fields);
});

test("fail_with_a_broken_hook_still_reports_the_outcome", async (t) => {
  const { raftq, task, work } = setUp(t);
  const warnings = [];
  work(() => new Map(), {
    onFailed: (error, job) => Promise.reject(new Error(`${error.code} ${job.kind}`)),
    onError: (error) => warnings.push(error.message),
  });
  await assert.rejects((await raftq.submit(task)).result(), { reason: "invalid_result" });
  assert.match(warnings.join(), /cannot run onFailed for job \d+: invalid task/);
});

test("list_and_count_jobs_follow_the_selection_across_pages", async (t) => {
  const { raftq, task, work } = setUp(t);
  const { queue } = task.defaults;
  const numbers = Array.from({ length: 450 }, (_, n) => n);
  await raftq.submitAll(numbers.map((n) => task.with(n, { delayMs: HOUR_MS })));
  const failed = await raftq.submit(task, "bad", { name: "a&b", groups: [queue], unique: queue });
  work(() => Promise.reject(new Error("no such user")));
  await assert.rejects(failed.result(), JobFailedError);

  const list = async (options) => {
    const jobs = [];
    for await (const job of raftq.listJobs({ queue, ...options })) jobs.push(job);
    return jobs;
  };
  const payloads = async (options) => (await list(options)).map((job) => job.payload);

  assert.deepEqual(await payloads({ status: "delayed", order: "oldest" }), numbers);
  assert.deepEqual(await payloads({ order: "newest" }), ["bad", ...numbers.toReversed()]);
  for (const selection of [{ status: "failed" }, { name: "a&b" }, { group: queue }, { unique: queue }]) {
    assert.deepEqual(await list(selection), [await failed.info()]);
  }

  const counts = [{}, { status: ["buried", "delayed"] }, { status: "failed" }, { status: "success" }];
  assert.deepEqual(await Promise.all(counts.map((more) => raftq.countJobs({ queue, ...more }))), [451, 451, 1, 0]);
  const states = ["scheduled", "failed", ["retrying", "on_hold"], ["failed", "scheduled"]];
  assert.deepEqual(await Promise.all(states.map((state) => raftq.countJobs({ queue, state }))), [450, 1, 0, 451]);
  assert.equal((await failed.info()).state, "failed");

  await assert.rejects(raftq.countJobs({ stage: "failed" }), { code: "invalid" });
  await assert.rejects(list({ order: "random" }), { code: "invalid" });
  await assert.rejects(list({ status: [] }), { code: "invalid" });
});

test("throw_snooze_uses_no_retry_and_reruns_an_at_most_once_job", async (t) => {
  const { raftq, task, work } = setUp(t, { rerunOnLoss: false });
  const attempts = [];
  work((_, job) => {
    if (attempts.push(job.attempt) < 3) throw new Snooze(0);
  });
  await (await raftq.submit(task)).result();
  assert.deepEqual(attempts, [1, 2, 3]);
});

test("return_unencodable_result_fails_permanently", async (t) => {
  const { raftq, task, work } = setUp(t, { retries: 5 });
  work(() => new Map());
  await assert.rejects((await raftq.submit(task)).result(), { status: "buried", reason: "invalid_result" });
});

test("validate_payload_with_a_schema_on_both_sides", async (t) => {
  const { raftq, task, work } = setUp(t, { retries: 5, schema: z.object({ at: z.coerce.date() }) });
  work(({ at }) => at.getTime());
  assert.equal(await (await raftq.submit(task, { at: new Date(5) })).result(), 5);
  await assert.rejects(raftq.submit(task, {}), { code: "invalid", message: /^invalid payload: at: / });
  const unchecked = await raftq.submit(defineJob("task", task.defaults), {});
  await assert.rejects(unchecked.result(), { status: "buried", error: /invalid payload/ });
});

test("submit_without_a_payload_satisfies_a_schema_that_allows_it", async (t) => {
  const cases = [
    [z.void(), "undefined"],
    [z.object({}).optional(), "undefined"],
    [z.string().default("all"), "all"],
    [z.string().nullish(), "null"],
  ];
  for (const [schema, expected] of cases) {
    const { raftq, task, work } = setUp(t, { schema });
    work((payload) => String(payload));
    assert.equal(await (await raftq.submit(task)).result(), expected);
  }
});

test("pass_another_type_as_a_number_names_the_type", async (t) => {
  const { raftq } = setUp(t);
  assert.throws(() => raftq.job("111"), { code: "invalid", message: /got the string "111"; convert it with Number/ });
  assert.throws(() => raftq.job(111n), { message: /got 111n$/ });
  await assert.rejects(raftq.job(111).result({ timeoutMs: "5" }), { message: /got the string "5"/ });
});

test("report_progress_and_logs_reaches_the_submitter_in_order", async (t) => {
  const { raftq, task, work } = setUp(t);
  const progressObserved = new AbortController();
  work(async (_, job) => {
    assert.throws(() => job.progress("x".repeat(5_000)), { code: "too_large" });
    job.progress({ percent: 50 });
    await aborted(progressObserved.signal);
    for (let n = 0; n < 1_100; n += 1) job.log("line %d", n);
  });

  const job = await raftq.submit(task);
  let last;
  for await (last of job.watch()) if (last.progress?.percent === 50) progressObserved.abort();

  assert.equal(last.status, "success");
  assert.deepEqual(
    (await job.logs()).map(({ text }) => text),
    Array.from({ length: 1_100 }, (_, n) => `line ${n}`),
  );
});

test("watch_progress_does_not_read_the_payload_again", async (t) => {
  const { raftq, task, work } = setUp(t);
  const started = new AbortController();
  work(async (_, job) => {
    job.progress("started");
    await aborted(started.signal);
    job.progress("half");
    await aborted(job.signal);
  });
  const job = await raftq.submit(task, "payload");
  await until(async () => (await job.info()).progress === "started");
  const updates = job.watch();
  await updates.next();
  const send = t.mock.method(Api.prototype, "sendPatiently");

  started.abort();
  const { value } = await updates.next();

  const responses = await Promise.all(send.mock.calls.map(({ result }) => result));
  await job.cancel();
  assert.equal(value.progress, "half");
  assert.equal(value.payload, "payload");
  assert.doesNotMatch(JSON.stringify(responses), /payload/);
});

test("watch_job_behind_a_failed_dependency_ends", async (t) => {
  const { raftq, task, work } = setUp(t);
  const dependency = await raftq.submit(task);
  const job = await raftq.submit(task, null, { dependsOn: [dependency] });
  const states = [];

  for await (const { state } of job.watch()) {
    states.push(state);
    work(() => assert.fail());
  }

  assert.deepEqual(states, ["waiting"]);
  assert.equal((await dependency.info()).state, "failed");
});

test("cancel_running_job_aborts_its_signal", async (t) => {
  const { raftq, task, work } = setUp(t);
  let signal;
  work(async (_, job) => {
    await aborted((signal = job.signal));
    signal.throwIfAborted();
  });

  const job = await raftq.submit(task);
  await until(() => signal);
  await assert.rejects(job.cancel({ kill: false }), { code: "not_cancelable" });

  await job.cancel();
  await assert.rejects(job.result(), { status: "canceled" });
  assert.equal(signal.reason.cause, "canceled");
});

test("exceed_time_limit_fails_the_attempt_however_the_handler_ends", async (t) => {
  const { raftq, task, work } = setUp(t, { timeLimitMs: 1_000, retries: 2, backoff: { baseMs: 0, capMs: 0 } });
  const failures = [];
  const handler = async (_, { signal, attempt }) => {
    await aborted(signal);
    if (attempt < 3) throw attempt === 1 ? signal.reason : new Snooze(HOUR_MS);
    return signal.reason.cause;
  };
  work(handler, { onFailed: (error, _, facts) => failures.push([error.name, facts]) });

  await assert.rejects((await raftq.submit(task, null, { gracePeriodMs: HOUR_MS })).result(), { reason: "time" });
  const facts = { reason: "time", isFinal: false };
  assert.deepEqual(failures, [
    ["AbortError", facts],
    ["Snooze", facts],
    ["AbortError", { ...facts, isFinal: true }],
  ]);

  await assert.rejects((await raftq.submit(task, null, { retries: 0 })).result(), { reason: "time" });
  await assert.rejects(raftq.submit(task, null, { timeLimitMs: "1s" }), isInvalid({ field: "timeLimitMs" }));
});

test("snooze_after_time_limit_fails_with_an_error_that_names_the_limit", async (t) => {
  const { raftq, task, work } = setUp(t, { timeLimitMs: 1_000, gracePeriodMs: HOUR_MS, retries: 0 });
  work(async (_, { signal }) => {
    await aborted(signal);
    throw new Snooze(HOUR_MS);
  });
  await assert.rejects((await raftq.submit(task)).result(), { reason: "time", message: /exceeded its time limit/ });
});

test("stop_worker_waits_for_the_grace_period_of_the_job", async (t) => {
  const { raftq, task, work } = setUp(t, { gracePeriodMs: HOUR_MS });
  let started = false;
  const handler = async (_, { signal }) => {
    started = true;
    await aborted(signal);
    // The cleanup outlasts `abortTimeoutMs`.
    await sleep(20);
  };
  const worker = work(handler, { graceMs: 0, abortTimeoutMs: 0 });

  const job = await raftq.submit(task);
  await until(() => started);

  await worker.stop();
  assert.equal((await job.info()).status, "queued");
});

test("stop_worker_fails_only_the_at_most_once_job_that_it_interrupts", async (t) => {
  const { raftq, task, work } = setUp(t, { rerunOnLoss: false });
  const unique = randomUUID();
  const [interrupted, unstarted] = await raftq.submitAll([task.with(1, { unique }), task.with(2)]);
  const handler = async (_, { signal }) => {
    void worker.stop();
    await aborted(signal);
    throw signal.reason;
  };
  const worker = work(handler, { concurrency: 2, graceMs: 0 });

  await assert.rejects(interrupted.result(), { status: "buried", reason: "lost_contact" });
  await worker.stop();

  const { status, attempts } = await unstarted.info();
  assert.equal(status, "queued");
  assert.equal(attempts, 0);
  await assert.rejects(raftq.submit(task, 1, { unique }), { code: "conflict" });
});

test("stop_worker_releases_only_jobs_whose_handlers_returned", async (t) => {
  const { raftq, task, work } = setUp(t);
  const errors = [];
  let started = 0;
  const handler = async (mode, { signal }) => {
    started += 1;
    await (mode === "cooperative" ? aborted(signal) : new Promise(() => {}));
    signal.throwIfAborted();
  };
  const worker = work(handler, {
    concurrency: 2,
    graceMs: 0,
    abortTimeoutMs: 0,
    onError: (error) => errors.push(error.message),
  });

  const jobs = await raftq.submitAll([task.with("cooperative"), task.with("stuck")]);
  await until(() => started === 2);

  await worker.stop();
  assert.deepEqual(await Promise.all(jobs.map(async (job) => (await job.info()).status)), ["queued", "running"]);
  assert.match(errors.join(), new RegExp(`cannot release job ${jobs[1].id}`));
});

test("wait_for_an_unfinished_job_ends_on_timeout_abort_or_close", async (t) => {
  const { raftq, task } = setUp(t);
  const job = await raftq.submit(task, null, { runAt: new Date(Date.now() + HOUR_MS) });
  assert.equal((await job.info()).status, "delayed");
  await assert.rejects(job.result({ timeoutMs: 10 }), { code: "wait_timeout" });
  await assert.rejects(job.result({ signal: AbortSignal.abort() }), { name: "AbortError" });
  const pending = raftq.submit(task);
  await Promise.all([assert.rejects(job.result(), { code: "closed" }), raftq.close()]);
  assert.ok((await pending).id > job.id);
  await assert.rejects(raftq.submit(task), { code: "closed" });
});

test("remove_on_success_or_delete_leaves_only_a_result_for_waits", async (t) => {
  const { raftq, task, work } = setUp(t);
  const [deleted, removed] = await raftq.submitAll([task.with(1), task.with(2)]);
  await deleted.delete();
  work(() => "done", { removeOnSuccess: true });
  await assert.rejects(raftq.job(deleted.id).info(), { code: "not_found" });
  assert.equal(await removed.result(), "done");
  assert.deepEqual(await Array.fromAsync(removed.watch(), (info) => info.result), ["done"]);
  await assert.rejects(removed.info(), { code: "not_found" });
});

test("use_middleware_wraps_in_order_and_passes_meta", async (t) => {
  const { raftq, task } = setUp(t, { meta: { app: "shop" } });
  raftq.use(({ jobs }, next) => {
    for (const job of jobs) job.meta.tenant = "acme";
    return next();
  });
  const worker = raftq.worker().handle(task, (_, job) => job.meta);
  for (const layer of ["outer", "inner"]) worker.use(async (_, next) => ({ [layer]: await next() }));
  void worker.run();
  const job = await raftq.submit(task, null, { meta: { user: 1 } });
  assert.deepEqual(await job.result(), { outer: { inner: { app: "shop", user: 1, tenant: "acme" } } });
  assert.deepEqual(task.defaults.meta, { app: "shop" });
});

test("manage_schedule_through_its_lifecycle", async (t) => {
  const { raftq, task, work } = setUp(t);
  const { schedules } = raftq;
  const schedule = `reports/${randomUUID()}`;
  work((payload) => payload);

  await schedules.set(schedule, task.with("report"), { cron: "30 2 29 2 *", timeZone: "Europe/Berlin" });
  assert.equal(await (await schedules.trigger(schedule)).result(), "report");

  await schedules.pause(schedule);
  assert.equal((await schedules.get(schedule)).paused, true);

  await schedules.resume(schedule);
  const listed = (await schedules.list()).find((entry) => entry.name === schedule);
  assert.equal(listed.paused, false);
  assert.equal(listed.timeZone, "Europe/Berlin");

  await schedules.delete(schedule);
  await assert.rejects(schedules.get(schedule), { code: "not_found" });
});
