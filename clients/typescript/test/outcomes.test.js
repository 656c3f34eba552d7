/** The workflow features that need a real node. The conformance suite covers what all clients share. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, PermanentError, Raftq, Snooze } from "raftq";
import { HistoryCache } from "../dist/workflow/history.js";
import { startCluster } from "./support/cluster.js";
import { aborted, until } from "./support/until.js";

const NO_BACKOFF = { baseMs: 1, capMs: 1 };

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

const hang = () => new Promise(() => undefined);

/** Starts a worker for a definition with its own queue, and collects the facts that `onFailed` receives. */
function start(t, handler, defaults = {}) {
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
  t.after(() => raftq.close());
  const flow = defineJob("flow", { queue: randomUUID(), backoff: NO_BACKOFF, ...defaults });
  const failures = [];
  const worker = raftq.worker({ onFailed: (_error, _job, facts) => failures.push(facts), onError: () => undefined });
  void worker.handle(flow, (_, job) => handler(job)).run();
  return { raftq, flow, failures };
}

/** Makes the rest of the handler run in a replay. */
function replayOnce(job) {
  if (job.attempt === 1) throw new Snooze(0);
}

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

describe("steps", { concurrency: 4 }, () => {
  test("cancel_during_a_step_that_ignores_its_signal_undoes_on_the_same_slot", async (t) => {
    const events = [];
    const handler = async (job) => {
      await job.step("charge", () => events.push("charge"), { undo: () => events.push("refund") });
      await job.step("ship", () => (events.push("ship"), hang()));
    };
    const { raftq, flow } = start(t, handler, { gracePeriodMs: 0 });

    const job = await raftq.submit(flow);
    await until(() => events.includes("ship"));

    await job.cancel();
    await assert.rejects(job.result(), { status: "canceled" });
    assert.deepEqual(events, ["charge", "ship", "refund"]);
  });

  test("exceed_time_limit_of_a_step_discards_its_late_result", async (t) => {
    const causes = [];
    const { raftq, flow, failures } = start(t, (job) => {
      const late = () => aborted(job.signal).then(() => causes.push(job.signal.reason.cause));
      return job.step("slow", late, { timeLimitMs: 10, retries: 1 });
    });
    await assert.rejects((await raftq.submit(flow)).result(), {
      reason: "step_failed",
      summary: /time limit of 10 ms/,
    });
    assert.deepEqual(causes, ["timeout", "timeout"]);
    assert.deepEqual(failures, [
      { reason: "time", isFinal: false },
      { reason: "step_failed", isFinal: true },
    ]);
  });

  test("race_step_against_a_sleep_never_charges_the_card_again", async (t) => {
    const events = [];
    const { raftq, flow } = start(t, async (job) => {
      const charge = () => aborted(job.signal).then(() => events.push(job.signal.reason.cause));
      const { winner } = await job.race({ card: job.step("card", charge), limit: job.sleep("limit", 10) });
      if (winner === "limit") await job.step("invoice", () => events.push("invoice"));
      replayOnce(job);
      return winner;
    });
    assert.equal(await (await raftq.submit(flow)).result(), "limit");
    assert.deepEqual(events, ["abandoned", "invoice"]);
  });

  test("race_step_against_a_timer_replays_the_same_branch", async (t) => {
    const winners = [];
    const { raftq, flow } = start(t, async (job) => {
      const card = job.step("card", () => until(() => winners.length > 0).then(() => "card"));
      const winner = await Promise.race([card, sleep(50, "timer")]);
      if (winner === "timer") await job.step("invoice", () => null);
      winners.push(winner);
      await card;
      replayOnce(job);
    });
    await (await raftq.submit(flow)).result();
    assert.deepEqual(winners, ["timer", "timer"]);
  });

  test("misuse_race_fails_permanently", async (t) => {
    const misuses = {
      "expected an object": (job) => job.race([job.waitFor("a")]),
      "without then or await": (job) => job.race({ a: sleep(1) }),
      "already lost a race": async (job) => {
        const stop = job.waitFor("stop");
        for (const turn of [0, 1]) await job.race({ stop, turn: job.step(`turn-${turn}`, () => null) });
      },
    };
    const { raftq, flow } = start(t, (job) => misuses[job.payload](job).catch(() => null), { retries: 3 });
    for (const message of Object.keys(misuses)) {
      await assert.rejects((await raftq.submit(flow, message)).result(), { error: new RegExp(message) });
    }
  });

  test("fail_step_exposes_the_same_type_reason_and_data_in_every_run", async (t) => {
    class CardDeclined extends Error {
      code = "E_FUNDS";
    }
    const runs = [];
    const { raftq, flow } = start(t, async (job) => {
      const errors = [new CardDeclined("no funds"), new PermanentError("stolen", { reason: "fraud", data: [1] })];
      const caught = [];
      for (const [index, error] of errors.entries()) {
        const { errorType, reason, data, cause } = await job
          .step(`pay-${index}`, () => Promise.reject(error))
          .catch((error) => error);
        caught.push([errorType, reason, data, cause]);
      }
      runs.push(caught);
      replayOnce(job);
    });

    const job = await raftq.submit(flow);
    await job.result();

    const expected = [
      ["CardDeclined", "error", { code: "E_FUNDS" }, undefined],
      ["PermanentError", "fraud", [1], undefined],
    ];
    assert.deepEqual(runs, [expected, expected]);
    assert.match((await job.logs())[0].text, /^step "pay-0" failed: .*no funds\n +at /);
  });

  test("replay_from_the_cache_ignores_changes_to_earlier_results_and_keeps_the_context", async (t) => {
    const tenant = new AsyncLocalStorage();
    const { raftq, flow } = start(t, async (job) => {
      const draft = await tenant.run("acme", () => job.step("draft", () => [tenant.getStore(), "x".repeat(30_000)]));
      draft.push("changed");
      replayOnce(job);
      return [draft[0], draft.length];
    });
    assert.deepEqual(await (await raftq.submit(flow)).result(), ["acme", 3]);
  });

  test("retry_from_a_step_runs_it_again_although_an_alert_followed", async (t) => {
    const ran = [];
    const { raftq, flow } = start(t, async (job) => {
      await job.step("charge", () => ran.push("charge"));
      await job
        .step("ship", () => assert.ok(ran.push("ship") > 2))
        .catch(async (error) => {
          await job.step("alert", () => ran.push("alert"));
          throw error;
        });
    });

    const job = await raftq.submit(flow);
    await assert.rejects(job.result(), { reason: "step_failed" });

    await job.retry({ fromStep: "ship" });
    await job.result();
    assert.deepEqual(ran, ["charge", "ship", "alert", "ship"]);
  });

  test("signal_unique_key_submits_the_job_only_once", async (t) => {
    const { raftq, flow } = start(t, async (job) => [await job.waitFor("first"), await job.waitFor("second")]);
    const key = randomUUID();
    await assert.rejects(raftq.sendSignal(key, "first"), { code: "not_found" });
    const created = await raftq.sendSignal(key, "first", 1, { submit: flow.with(null) });
    const found = await raftq.sendSignal(key, "second", 2, { submit: flow.with(null) });
    assert.equal(created.existed, false);
    assert.equal(found.existed, true);
    assert.equal(found.id, created.id);
    assert.deepEqual(await found.result(), [1, 2]);
  });

  test("stream_values_marks_a_retry_and_resumes_after_any_event", async (t) => {
    const handler = async (job) => {
      job.emit(null);
      await job.step("greet", () => job.emit(2n ** 60n));
      await job.step("answer", () => {
        job.emit(job.attempt);
        assert.equal(job.attempt, 2);
      });
      assert.throws(() => job.emit("x".repeat(70_000)), { code: "too_large" });
      assert.throws(() => job.emit("😀".slice(0, 1)), { code: "invalid" });
      assert.throws(() => job.emit(JSON.parse("[".repeat(101) + "]".repeat(101))), { code: "invalid" });
    };
    const { raftq, flow } = start(t, handler, { retries: 1 });

    const job = await raftq.submit(flow);
    const events = await collect(job.stream());

    assert.deepEqual(
      events.map(({ type, value, step }) => (type === "value" ? [value, step] : type)),
      [[null, undefined], [2n ** 60n, "greet"], [1, "answer"], "retry", [2, "answer"]],
    );
    assert.deepEqual(await collect(job.stream({ after: events[1].id })), events.slice(2));
    await job.result();
  });

  test("deploy_with_prune_removes_a_schedule_that_an_old_worker_cannot_restore", async (t) => {
    const { raftq, flow } = start(t, () => null);
    const timing = { cron: "@yearly" };
    const deploy = async (declarations, options) =>
      (await raftq.deploy("shop", declarations, options)).map(({ name, action }) => `${action} ${name}`);

    const first = { schedules: { report: { job: flow.with(null), ...timing } }, limits: { smtp: "50/s" } };
    assert.deepEqual(await deploy(first), ["create report", "create smtp"]);

    const second = { limits: { smtp: "1/s" } };
    assert.deepEqual(await deploy(second, { prune: true, dryRun: true }), ["remove report", "update smtp"]);
    assert.deepEqual(await deploy(second), ["obsolete report", "update smtp"]);
    assert.deepEqual(await deploy(second, { prune: true }), ["remove report", "unchanged smtp"]);

    const warn = t.mock.method(process, "emitWarning", () => undefined);
    await raftq.schedules.set("report", flow.with(null), { ...timing, unlessDeployed: true });
    assert.deepEqual(await raftq.schedules.list(), []);

    await assert.rejects(deploy({}, { prune: true }), { code: "invalid", message: /set force/ });
    assert.deepEqual(await deploy({}, { prune: true, force: true }), ["remove smtp"]);
    const codes = warn.mock.calls.map((call) => call.arguments[1]?.code);
    assert.ok(codes.includes("schedule_removed"));
  });
});

test("fill_history_cache_drops_the_least_recently_used_history", () => {
  const cache = new HistoryCache(100);
  for (const id of [1, 2]) cache.put(id, { version: "1", bytes: 40 });
  cache.put(1, cache.take(1));
  cache.put(3, { version: "1", bytes: 40 });
  cache.put(4, { version: "1", bytes: 101 });
  assert.deepEqual(
    [1, 2, 3, 4].filter((id) => cache.take(id)),
    [1, 3],
  );
});
