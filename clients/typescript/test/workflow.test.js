/** Runs workflows on a real node. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { stat } from "node:fs/promises";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { defineJob, PermanentError, Raftq, RunEndedError, Snooze, StepFailedError } from "raftq";
import { startCluster } from "./support/cluster.js";
import { aborted, until } from "./support/until.js";

const DAY_MS = 86_400_000;
/** Longer than the second for which a run stays alive for a wait. */
const BEYOND_LINGERING_MS = 1_300;
const NO_BACKOFF = { baseMs: 1, capMs: 1 };

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

const createClient = () => new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });

const untilStatus = (job, status) => until(async () => (await job.info()).status === status);
const untilSuspended = (job, attempts) =>
  until(async () => {
    const info = await job.info();
    return info.status === "blocked" && info.attempts === attempts;
  });

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

describe("workflows", { concurrency: 4 }, () => {
  /** Returns a client, two definitions with their own queue, and a function that starts a worker with one slot. */
  function setUp(t, defaults = {}) {
    const raftq = createClient();
    t.after(() => raftq.close());
    const queue = randomUUID();
    const [flow, part] = [defineJob("flow", { queue, ...defaults }), defineJob("part", { queue })];

    const work = (handler, partHandler = (n) => n * 2, options = {}) => {
      const worker = raftq.worker({ onFailed: () => undefined, onError: () => undefined, ...options });
      void worker
        .handle(flow, (_, job) => handler(job))
        .handle(part, partHandler)
        .run();
      return worker;
    };

    return { raftq, queue, flow, part, work };
  }

  test("run_every_type_of_step_on_one_slot_repeats_no_step", async (t) => {
    const { raftq, flow, part, work } = setUp(t);
    const listed = [];
    work(async (job) => {
      const list = await job.step("list", () => ({ at: new Date(0), parts: [listed.push(1), 2, 3] }));
      listed.push(list.at);
      const parts = list.parts.map((n) => part.with(n));
      const doubled = await job.all("double", parts);
      const single = await job.child("single", part.with(5));
      await job.sleep("cool-off", 1);
      return [doubled, single, await job.all("none", []), await job.waitFor("approval", { timeoutMs: DAY_MS })];
    });

    const job = await raftq.submit(flow);
    await job.sendSignal("approval", 2n ** 60n);

    assert.deepEqual(await job.result(), [[2, 4, 6], 10, [], 2n ** 60n]);
    assert.equal(listed[0], 1);
    assert.deepEqual(new Set(listed.slice(1)), new Set(["1970-01-01T00:00:00.000Z"]));
    await assert.rejects(job.sendSignal("approval"), { code: "finished" });
  });

  test("send_signals_delivers_each_key_once_in_order", async (t) => {
    const { raftq, flow, work } = setUp(t);
    work(async (job) => {
      const votes = [];
      for (const n of [0, 1]) votes.push(await job.waitFor(`vote-${n}`, { signalName: "vote" }));
      const error = await job.waitFor("vote", { timeoutMs: 1 }).catch((error) => error);
      return [votes, error instanceof StepFailedError, error.step, error.timedOut];
    });

    const job = await raftq.submit(flow);
    await untilSuspended(job, 1);

    for (const value of ["first", "repeated"]) await job.sendSignal("vote", value, { key: "a" });
    await job.sendSignal("vote");
    assert.deepEqual(await job.result(), [["first", null], true, "vote", true]);
  });

  test("fail_steps_uses_retries_that_each_step_resets", async (t) => {
    const { raftq, flow, work } = setUp(t, { retries: 1, backoff: NO_BACKOFF });
    const calls = [];
    const failOnce = (name) => assert.notEqual(calls.push(name) - 1, calls.indexOf(name));
    work(async (job) => {
      for (const name of ["a", "b"]) await job.step(name, () => failOnce(name));
      const always = await job.step("c", () => assert.fail(`call ${calls.push("c")}`)).catch((error) => error);
      const declined = () => Promise.reject(new PermanentError(`call ${calls.push("d")}`));
      const permanent = await job.step("d", declined).catch((error) => error);
      return [always.message, permanent.message, job.failures];
    });

    const [always, permanent, failures] = await (await raftq.submit(flow)).result();
    assert.equal(calls.join(""), "aabbccd");
    assert.equal(failures, 0);
    assert.match(always, /^step "c" failed: .*call 6$/);
    assert.equal(permanent, 'step "d" failed: PermanentError: call 7');
  });

  test("retry_job_reopens_failed_steps_unless_a_step_followed", async (t) => {
    const { raftq, flow, work } = setUp(t, { retries: 3 });
    let isBroken = true;
    let payments = 0;
    const pay = () => (isBroken ? Promise.reject(new PermanentError("declined")) : ++payments);
    work((job) =>
      Promise.all([job.step("a", pay), job.step("b", pay)]).catch(async (error) => {
        if (job.payload === "refund") await job.step("refund", () => null);
        throw error;
      }),
    );

    const jobs = await raftq.submitAll([flow.with("plain"), flow.with("refund")]);
    for (const job of jobs)
      await assert.rejects(job.result(), {
        reason: "step_failed",
        error: /^StepFailedError: step "a" failed[^\n]*$/,
      });

    isBroken = false;
    for (const job of jobs) await job.retry();
    assert.deepEqual(await jobs[0].result(), [1, 2]);
    await assert.rejects(jobs[1].result(), { status: "buried", error: /step "a" failed/ });

    await jobs[1].retry();
    await assert.rejects(jobs[1].result(), { status: "buried" });
    assert.equal(payments, 2);
  });

  test("fail_child_exposes_every_outcome_and_retry_reruns_only_that_child", async (t) => {
    const { raftq, flow, part, work } = setUp(t);
    const [runs, errors] = [[], []];
    work(
      (job) => job.all("parts", [part.with(1), part.with(2)]),
      (n) => (runs.push(n) === 2 ? assert.fail("not an image") : n),
      { onFailed: (error) => errors.push(error) },
    );

    const job = await raftq.submit(flow);
    await assert.rejects(job.result(), { error: /1 of 2 children did not succeed.*not an image/ });
    const [succeeded, failed] = errors.at(-1).children;
    assert.equal(succeeded.result(), 1);
    assert.equal(failed.status, "error");
    assert.throws(() => failed.result(), { code: "job_failed", jobId: failed.id });

    await job.retry();
    assert.deepEqual(await job.result(), [1, 2]);
    assert.deepEqual(runs, [1, 2, 2]);
  });

  test("replay_race_keeps_its_winner", async (t) => {
    const { raftq, flow, work } = setUp(t);
    const winners = [];
    const job = await raftq.submit(flow);
    work(async (job) => {
      const slow = job.step("slow", () => until(() => winners.length > 0).then(() => "slow"));
      const branch = async () => job.step("fast", () => "fast");
      winners.push(await Promise.race([job.waitFor("late"), slow, branch()]));
      await job.waitFor("end");
      return slow;
    });

    await untilSuspended(job, 1);
    for (const name of ["late", "end"]) await job.sendSignal(name, name);
    assert.equal(await job.result(), "slow");
    assert.equal(winners.length > 1, true);
    assert.deepEqual(new Set(winners), new Set(["fast"]));
  });

  test("await_other_work_after_a_race_does_not_suspend_for_the_loser", async (t) => {
    const { raftq, flow, work } = setUp(t);
    work(async (job) => {
      const winner = await Promise.race([job.waitFor("never"), job.sleep("now", 0).then(() => "timer")]);
      await sleep(20);
      await job.step("next", () => null);
      await sleep(20);
      return winner;
    });
    assert.equal(await (await raftq.submit(flow)).result(), "timer");
  });

  const otherWork = {
    timer: () => sleep(BEYOND_LINGERING_MS),
    process: () => promisify(execFile)("sleep", [String(BEYOND_LINGERING_MS / 1_000)]),
    file: async () => {
      for (const end = performance.now() + BEYOND_LINGERING_MS; performance.now() < end;) await stat(".");
    },
  };
  for (const [name, load] of Object.entries(otherWork)) {
    test(`await_a_${name}_beside_a_wait_does_not_suspend`, async (t) => {
      const { raftq, flow, work } = setUp(t);
      const mails = [];
      work(async (job) => {
        if (job.payload === "plain") return null;
        const loadAndMail = async () => {
          await load();
          return job.step("mail", () => mails.push(job.id));
        };
        return Promise.all([loadAndMail(), job.waitFor("answer")]);
      });

      // After a job without steps, a worker no longer watches the handler from its start.
      if (name === "timer") await (await raftq.submit(flow, "plain")).result();
      const job = await raftq.submit(flow);
      await until(() => mails.length > 0);

      await job.sendSignal("answer", "yes");
      assert.deepEqual(await job.result(), [1, "yes"]);
    });
  }

  test("await_endless_work_beside_a_wait_suspends_with_a_warning", async (t) => {
    const { raftq, flow, work } = setUp(t);
    const tickers = [];
    t.after(() => tickers.forEach(clearInterval));
    const timer = () => new Promise((resolve) => tickers.push(setInterval(resolve, DAY_MS)));
    const others = {
      timer,
      leftBehind: (job) => job.step("connect", () => void timer()),
    };
    const handler = (job) => Promise.all([job.waitFor("answer"), others[job.payload](job)]);
    work(handler, undefined, { pendingWorkTimeoutMs: 50, concurrency: 2 });

    const [possible, none] = await raftq.submitAll(Object.keys(others).map((name) => flow.with(name)));
    for (const job of [possible, none]) await untilSuspended(job, 1);
    assert.match((await possible.logs())[0].text, /might have pending work/);
    assert.deepEqual(await none.logs(), []);
  });

  test("replay_repeats_no_log_line_or_progress", async (t) => {
    const { raftq, flow, work } = setUp(t);
    const replaying = [];
    work(async (job) => {
      for (const turn of [0, 1]) {
        job.log("turn", turn);
        job.progress(turn);
        replaying.push(job.isReplaying);
        await job.waitFor(`message-${turn}`);
      }
    });

    const job = await raftq.submit(flow);
    for (const turn of [0, 1]) {
      await untilSuspended(job, turn + 1);
      await job.sendSignal(`message-${turn}`);
    }
    await job.result();

    assert.deepEqual(
      (await job.logs()).map(({ text }) => text),
      ["turn 0", "turn 1"],
    );
    assert.deepEqual(replaying, [false, true, false, true, true]);
  });

  test("suspend_with_concurrent_branches_unwinds_all_without_unhandled_rejections", async (t) => {
    const { raftq, flow, part, work } = setUp(t);
    const events = [];
    work(async (job) => {
      const branch = async (name) => {
        try {
          return await job.waitFor(name);
        } finally {
          events.push(`${name} ${job.attempt}`);
        }
      };
      const [first, second] = [branch("a"), branch("b")];
      const both = Promise.all([job.step("work", () => events.push("work")), job.child("child", part.with(4))]);
      return [await first, await second, await both];
    });

    const job = await raftq.submit(flow);
    await untilSuspended(job, 2);
    await job.sendSignal("b", 2);
    await untilSuspended(job, 3);
    await job.sendSignal("a", 1);

    assert.deepEqual(await job.result(), [1, 2, [1, 8]]);
    assert.deepEqual(events, ["work", "a 1", "b 1", "a 2", "b 2", "b 3", "a 3", "b 4", "a 4"]);
  });

  test("catch_suspension_runs_no_further_step", async (t) => {
    const { raftq, flow, work } = setUp(t);
    const [caught, ran] = [new Set(), []];
    work(async (job) => {
      for (let round = 0; ; round += 1) {
        try {
          await job.waitFor(`wait-${round}`, { signalName: "go" });
          return await job.step("after", () => ran.push(job.attempt));
        } catch (error) {
          caught.add(error.constructor);
          await job.step("cleanup", () => ran.push("cleanup")).catch(() => undefined);
        }
      }
    });

    const job = await raftq.submit(flow);
    await untilSuspended(job, 1);
    await job.sendSignal("go");
    await job.result();

    assert.deepEqual([...caught], [RunEndedError]);
    assert.deepEqual(ran, [2]);
  });

  test("misuse_steps_fails_permanently_even_if_caught", async (t) => {
    const { raftq, flow, part, work } = setUp(t, { retries: 3 });
    const nothing = () => null;
    const misuses = {
      "another step has this name": (job) => job.step("a", nothing).then(() => job.sleep("a", 0)),
      "name is reserved": (job) => job.step("undo(a)", nothing),
      "1 to 190 bytes": (job) => job.step("a".repeat(191), nothing, { undo: nothing }),
      "inside the step": (job) => job.step("a", () => sleep(1).then(() => job.sleep("b", 0).catch(nothing))),
      "invalid name": (job) => job.step("", nothing),
      "invalid ms": (job) => job.sleep("a"),
      "unknown option": (job) => job.waitFor("a", { timeout: 1 }),
      "expected an array": (job) => job.all("a", part.with(1)),
      "cannot record the steps: .*queue": (job) => job.child("a", part.with(1, { queue: "bad queue" })),
      "wait for its parent": (job) => job.child("a", part.with(1, { dependsOn: [job.id] })),
    };
    work((job) => misuses[job.payload](job).catch(nothing));
    for (const message of Object.keys(misuses)) {
      await assert.rejects((await raftq.submit(flow, message)).result(), { error: new RegExp(message) });
    }
  });

  test("snooze_or_shut_down_inside_a_step_records_no_error", async (t) => {
    const { raftq, flow, work } = setUp(t);
    let isHolding = false;
    const handler = (job) =>
      job.step("work", async () => {
        if (job.attempt === 1) throw new Snooze(0);
        if (job.attempt === 3) return "done";
        isHolding = true;
        await aborted(job.signal);
        throw new Error("wrapped by a library");
      });

    const worker = work(handler, undefined, { graceMs: 0 });
    const job = await raftq.submit(flow);
    await until(() => isHolding);

    await worker.stop();
    work(handler);
    assert.equal(await job.result(), "done");
  });

  test("cancel_parent_cancels_its_children_and_retry_resumes_them", async (t) => {
    const { raftq, queue, flow, part, work } = setUp(t);
    work((job) => job.child("later", part.with(1, { queue: `${queue}-other` })));
    const job = await raftq.submit(flow);
    await untilSuspended(job, 1);
    const [{ id }] = await collect(raftq.listJobs({ queue: `${queue}-other` }));

    await job.cancel();
    await untilStatus(raftq.job(id), "canceled");

    await job.retry();
    await untilStatus(raftq.job(id), "queued");

    await raftq.job(id).delete();
    await assert.rejects(job.result(), { error: /1 of 1 children.*deleted/ });
  });

  test("replay_more_than_one_page_returns_every_result", async (t) => {
    const { raftq, flow, work } = setUp(t);
    let runs = 0;
    const numbers = Array.from({ length: 1_100 }, (_, n) => n);
    work(async (job) => {
      const results = await Promise.all(numbers.map((n) => job.step(`step-${n}`, () => (runs++, n))));
      if (job.attempt === 1) throw new Snooze(0);
      return results;
    });
    assert.deepEqual(await (await raftq.submit(flow)).result(), numbers);
    assert.equal(runs, numbers.length);
  });

  test("read_inputs_and_group_results_never_hides_a_missing_result", async (t) => {
    const { raftq, queue, flow, part, work } = setUp(t);
    const member = (n, options) => part.with(n, { groups: [queue], onFailure: "error", ...options });
    const [single, ...members] = [part.with(1), member(2), member("bad")];
    const jobs = await raftq.submitAll([
      single,
      ...members,
      flow.with(null, { dependsOn: [single, { group: queue, statuses: "any" }] }),
    ]);
    work(
      async (job) => (await job.inputs()).map((input) => input.error ?? input.result()),
      (n) => (n === "bad" ? Promise.reject(new Error("not a\nnumber")) : n * 2),
    );
    assert.deepEqual(await jobs[3].result(), [2, 4, "Error: not a number"]);

    const other = `${queue}-other`;
    await raftq.submit(part, 1, { groups: [other], delayMs: DAY_MS });
    const [[unfinished], [succeeded, failed]] = await Promise.all(
      [other, queue].map((name) => collect(raftq.group(name).results())),
    );
    assert.equal(succeeded.result(), 4);
    assert.throws(() => failed.result(), { code: "job_failed" });
    assert.throws(() => unfinished.result(), { code: "not_final" });
    await assert.rejects(collect(raftq.group("unknown").results()), { code: "not_found" });
  });
});

test("fail_with_a_long_stack_shows_the_summary_as_the_error_line", async (t) => {
  const raftq = createClient();
  t.after(() => raftq.close());
  const task = defineJob("task", { queue: randomUUID() });
  const cause = Object.assign(new Error("no row"), { stack: `Error: no row${"\n    at query".repeat(1_000)}` });
  const worker = raftq.worker({ onFailed: () => undefined });
  void worker.handle(task, () => Promise.reject(new TypeError("no such user", { cause }))).run();

  const job = await raftq.submit(task);
  const summary = "TypeError: no such user (caused by Error: no row)";
  await assert.rejects(job.result(), { error: /^TypeError: no such user\n +at /, summary });

  const stored = await raftq.request("GET", `/v1/jobs/${job.id}`, { query: { fields: "error_line" } });
  assert.equal(stored.error_line, summary);
});

test("block_in_step_of_another_job_does_not_count_toward_a_steps_time_limit", async (t) => {
  const LIMIT_MS = 2_000;
  const raftq = createClient();
  t.after(() => raftq.close());
  const flow = defineJob("flow", { queue: randomUUID() });
  const block = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, LIMIT_MS + 1);
  const arrivals = [];
  const handler = async (_, job) => {
    const isFirst = arrivals.length === 0;
    // Both handlers call their steps in the same turn of the event loop.
    await new Promise((resolve) => {
      if (arrivals.push(resolve) === 2) for (const release of arrivals) release();
    });
    return isFirst ? job.step("quick", () => "quick", { timeLimitMs: LIMIT_MS }) : job.step("slow", block);
  };
  void raftq.worker({ concurrency: 2 }).handle(flow, handler).run();

  const jobs = await Promise.all([raftq.submit(flow, null, { retries: 1 }), raftq.submit(flow, null, { retries: 1 })]);
  const results = await Promise.all(jobs.map((job) => job.result()));
  assert.equal(results.includes("quick"), true);
  assert.equal(arrivals.length, 2);
});
