/** Divergence, undos and refusals where JavaScript matters. The conformance suite covers what all clients share. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { createHash } from "node:crypto";
import { stat } from "node:fs/promises";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, PermanentError, RunEndedError, Snooze } from "raftq";
import { checkReplays } from "raftq/testing";
import { digestOf } from "../dist/workflow/encode.js";
import { startCluster } from "./support/cluster.js";
import { aborted, until } from "./support/until.js";
import { startWorkflow, untilStatus } from "./support/workflow.js";

const DAY_MS = 86_400_000;

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

const nothing = () => null;
const decline = () => Promise.reject(new PermanentError("declined"));

test("digest_children_ignores_the_order_of_keys_and_the_options", () => {
  const request = defineJob("mail").with({ b: [2n ** 60n], 10: "é", 9: null, a: undefined }, { priority: 1 });
  const json = '[[["mail",{"10":"é","9":null,"b":[1152921504606846976]}]]]';
  assert.equal(digestOf([request]), createHash("sha256").update(json).digest("hex").slice(0, 32));
});

describe("deploys", { concurrency: true }, () => {
  test("check_replays_names_each_problem_and_has_no_effect", async (t) => {
    const effects = [];
    const charge = (job, undo) => job.step("charge", () => effects.push("charge"), { undo });
    const refund = () => effects.push("refund");
    const original = (job) => charge(job, refund).then(() => job.sleep("cool-off", DAY_MS));
    const { raftq, flow, worker } = startWorkflow(t, cluster, original);
    const job = await raftq.submit(flow);
    await untilStatus(job, "blocked");
    await worker.stop();

    const read = () => raftq.request("GET", `/v1/jobs/${job.id}`, { query: { fields: "version,log_serial" } });
    const stored = await read();
    const check = (handler) =>
      checkReplays(
        raftq.worker().handle(flow, (_, job) => handler(job)),
        { queue: flow.defaults.queue },
      );

    assert.equal(await check(original), 1);
    assert.equal(await check(async (job) => ((await job.changed("split")) ? null : original(job))), 1);
    assert.equal(await check((job) => Promise.all([original(job), job.step("new", refund), job.log("new")])), 1);

    const edits = {
      '"charge", "cool-off": the handler has ended': nothing,
      '"charge", "cool-off": the handler is waiting': (job) => job.step("pay", refund),
      "type has changed": (job) => job.sleep("charge", 1),
      "not supplied their undos": (job) => charge(job).then(() => job.sleep("cool-off", DAY_MS)),
      "outside steps": () => raftq.submit(flow),
      "cannot send a write": () => job.cancel(),
    };
    for (const [problem, handler] of Object.entries(edits)) {
      await assert.rejects(check(handler), { code: "diverged", message: new RegExp(`job ${job.id}: .*${problem}`) });
    }

    const renamed = raftq.worker().handle(defineJob("renamed"), nothing);
    const { queue } = flow.defaults;
    await assert.rejects(checkReplays(renamed, { queue }), {
      code: "diverged",
      message: new RegExp(`job ${job.id}: no handler serves the kind flow`),
    });
    assert.equal(await checkReplays(renamed, { queue, filter: 'kind = "renamed"' }), 0);

    assert.deepEqual(effects, ["charge"]);
    assert.deepEqual(await read(), stored);
    assert.equal(await raftq.countJobs({ queue: flow.defaults.queue }), 1);
  });

  test("check_replays_waits_for_a_timer_that_follows_other_work", async (t) => {
    let delayMs = 0;
    const handler = (job) => {
      const branch = stat(".").then(() => sleep(delayMs));
      return Promise.all([job.waitFor("go"), branch.then(() => job.step("mail", nothing))]);
    };
    const { raftq, flow, worker } = startWorkflow(t, cluster, handler, { pendingWorkTimeoutMs: 50 });
    const job = await raftq.submit(flow);
    await until(async () => (await raftq.request("GET", `/v1/jobs/${job.id}/history`)).steps.length === 2);
    await worker.stop();

    // A replay that sees no pending work diverges after one second.
    delayMs = 1_300;
    const checked = raftq.worker().handle(flow, (_, job) => handler(job));
    assert.equal(await checkReplays(checked, { queue: flow.defaults.queue }), 1);
  });

  test("return_or_continue_first_lets_other_branches_receive_their_steps", async (t) => {
    const effects = [];
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      if (job.payload === "next") return "done";
      let hasCaught = false;
      const branch = async () => {
        await job.step("book", () => until(() => hasCaught));
        await job.step("mail", () => (job.attempt === 1 ? Promise.reject(new Snooze(0)) : effects.push(job.payload)));
        await job.sleep("dropped", DAY_MS);
      };
      await Promise.all([branch(), job.step("pay", decline)]).catch(() => (hasCaught = true));
      return job.payload === "return" ? "done" : job.continueAs(flow.with("next"));
    });
    for (const ending of ["return", "continue"])
      assert.equal(await (await raftq.submit(flow, ending)).result(), "done");
    assert.deepEqual(effects, ["return", "continue"]);
  });

  test("fail_step_of_a_leftover_branch_fails_the_job_and_undoes", async (t) => {
    const undone = [];
    const ship = (job) => job.step("ship", decline, { undo: () => undone.push(job.payload) });
    const branch = async (job) => [await job.step("pack", nothing), await ship(job)];
    const handlers = {
      branch: (job) => void branch(job),
      step: (job) => void ship(job),
      continuation: (job) => (void branch(job), job.continueAs(flow.with("next")).catch(nothing)),
    };
    const { raftq, flow } = startWorkflow(t, cluster, (job) => handlers[job.payload](job));
    for (const name of Object.keys(handlers)) {
      await assert.rejects((await raftq.submit(flow, name)).result(), { reason: "step_failed", error: /declined/ });
    }
    assert.deepEqual(undone, Object.keys(handlers));
  });

  for (const [outcome, book] of Object.entries({
    timed_out: (job, code, undo) => job.step("book", code, { undo, timeLimitMs: 1 }),
    abandoned: (job, code, undo, started) =>
      job.race({ book: job.step("book", code, { undo }), other: job.step("other", () => until(started)) }),
  })) {
    test(`undo_${outcome}_step_follows_the_end_of_its_code`, async (t) => {
      const events = [];
      const handler = async (job) => {
        const code = async () => {
          events.push("started");
          await aborted(job.signal);
          // An undo that does not wait gets the time to overtake this code.
          await sleep(500);
          events.push("booked");
        };
        const undo = () => events.push("undone");
        await book(job, code, undo, () => events.length > 0);
        await job.step("pay", decline);
      };
      const { raftq, flow } = startWorkflow(t, cluster, handler, { pendingWorkTimeoutMs: 1 });
      await assert.rejects((await raftq.submit(flow)).result(), { reason: "step_failed" });
      assert.deepEqual(events, ["started", "booked", "undone"]);
    });
  }

  test("throw_step_error_undoes_only_if_every_cause_is_one", async (t) => {
    const wrappers = {
      cause: (error) => new Error("no parcel", { cause: error }),
      group: (error) => new AggregateError([error, new Error("wrapped", { cause: error })]),
      mixed: (error) => new AggregateError([error, new TypeError("bug")]),
      suppressed: (error) => new SuppressedError(error, error),
      suppressedBug: (error) => new SuppressedError(error, new TypeError("bug")),
      unrelated: () => new Error("no parcel"),
    };
    const undone = [];
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      await job.step("charge", nothing, { undo: () => undone.push(job.payload) });
      throw wrappers[job.payload](await job.step("ship", decline).catch((error) => error));
    });
    for (const name of Object.keys(wrappers)) await assert.rejects((await raftq.submit(flow, name)).result());
    assert.deepEqual(undone, ["cause", "group", "suppressed"]);
  });

  test("undo_child_receives_its_result_in_the_context_of_the_call_and_keeps_the_job", async (t) => {
    const tenant = new AsyncLocalStorage();
    const undone = [];
    const undo = (result) => undone.push([tenant.getStore(), result]);
    const handler = async (job) => {
      if (job.payload === "child") return "parcel";
      await tenant.run("acme", () => job.child("pack", flow.with("child"), { undo }));
      await job.step("ship", decline);
    };
    const { raftq, flow } = startWorkflow(t, cluster, handler, { removeOnSuccess: true });
    await assert.rejects((await raftq.submit(flow)).result(), { status: "buried", error: /declined/ });
    assert.deepEqual(undone, [["acme", "parcel"]]);
  });

  test("undo_that_only_returns_a_request_fails_the_job_and_holds_back_earlier_undos", async (t) => {
    const undone = [];
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      await job.step("reserve", nothing, { undo: () => undone.push("reserve") });
      await job.step("charge", nothing, { undo: () => flow.with("refund") });
      await job.step("ship", decline);
    });
    await assert.rejects((await raftq.submit(flow)).result(), { error: /its undo returns a request/ });
    assert.deepEqual(undone, []);
  });

  test("undo_that_only_returns_an_array_of_requests_fails_the_job", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      await job.step("book", () => ["a", "b"], { undo: (items) => items.map((item) => flow.with(item)) });
      await job.step("ship", decline);
    });
    await assert.rejects((await raftq.submit(flow)).result(), { error: /its undo returns a request/ });
  });

  test("undo_that_returns_an_array_of_promises_awaits_all_and_fails_with_their_error", async (t) => {
    const undone = [];
    const unbook = async (item) => {
      if (item === "a") throw new Error("no refund");
      await stat(".");
      undone.push(item);
    };
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      await job.step("reserve", nothing, { undo: () => undone.push("reserve") });
      await job.step("book", () => ["a", "b"], { undo: (items) => items.map(unbook) });
      await job.step("ship", decline);
    });
    await assert.rejects((await raftq.submit(flow)).result(), { error: /no refund/ });
    assert.deepEqual(undone, ["b"]);
  });

  for (const [name, undo] of Object.entries({
    function: () => nothing,
    generator: function* () {
      yield;
    },
    async_generator: async function* () {
      yield;
    },
    lazy_iterator: () => ["a"].values().map(nothing),
  })) {
    test(`undo_that_only_returns_a_${name}_fails_the_job`, async (t) => {
      const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
        await job.step("book", nothing, { undo });
        await job.step("ship", decline);
      });
      await assert.rejects((await raftq.submit(flow)).result(), { error: /which runs nothing/ });
    });
  }

  test("handler_that_only_returns_a_request_fails", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, () => flow.with("next"));
    await assert.rejects((await raftq.submit(flow)).result(), { reason: "invalid_result", error: /continueAs/ });
  });

  test("step_that_only_returns_a_request_fails", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, (job) => job.step("mail", () => flow.with("mail")));
    await assert.rejects((await raftq.submit(flow)).result(), { error: /a request runs nothing/ });
  });

  test("await_step_that_lost_a_race_diverges_instead_of_undoing", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const steps = { approval: job.waitFor("approval"), limit: job.sleep("limit", 1) };
      await (job.attempt === 1 ? job.race(steps) : steps.approval);
      await job.step("remind", nothing);
      throw new Snooze(0);
    });
    const job = await raftq.submit(flow);
    const { steps } = await until(
      async () => (await raftq.request("GET", `/v1/jobs/${job.id}/steps/summary`)).diverged,
    );
    assert.deepEqual(steps.sort(), ["approval", "remind"]);
  });

  test("hold_step_until_another_branch_catches_up_keeps_its_context", async (t) => {
    const tenant = new AsyncLocalStorage();
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const added = job.attempt > 1 && tenant.run("acme", () => job.step("added", () => tenant.getStore()));
      await tenant.run("globex", () => job.step("stored", nothing));
      if (job.attempt === 1) throw new Snooze(0);
      return added;
    });
    assert.equal(await (await raftq.submit(flow)).result(), "acme");
  });

  test("shut_down_during_the_last_undo_repeats_it_and_ends_canceled", async (t) => {
    let refunds = 0;
    const handler = async (job) => {
      const undo = () => {
        if (++refunds > 1) return "refunded";
        void worker.stop().then(() => worker.run());
        return aborted(job.signal);
      };
      await job.step("charge", nothing, { undo });
      await job.sleep("period", DAY_MS);
    };
    const { raftq, flow, worker } = startWorkflow(t, cluster, handler, { graceMs: 0 });
    const job = await raftq.submit(flow);
    await untilStatus(job, "blocked");

    await job.cancel();
    await assert.rejects(job.result(), { status: "canceled" });
    assert.equal(refunds, 2);
  });

  test("misuse_promises_fails_visibly_and_can_be_canceled_or_deleted_by_force", async (t) => {
    const [effects, undone] = [[], []];
    const misuses = {
      'not received the steps "a", "b"': (job) =>
        void Promise.all([job.step("a", () => effects.push("a")), job.child("b", flow.with("child"))]),
      '"message-0" is still waiting': async (job) => {
        for (const turn of [0, 1]) {
          await Promise.race([job.waitFor(`message-${turn}`, { signalName: "message" }), job.sleep(`idle-${turn}`, 1)]);
        }
      },
      "another step has this name": (job) => job.step("charge", nothing),
    };
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      await job.step("charge", nothing, { undo: () => undone.push(job.id) });
      await misuses[job.payload](job);
    });

    const jobs = await raftq.submitAll(Object.keys(misuses).map((message) => flow.with(message)));
    for (const [index, message] of Object.keys(misuses).entries()) {
      await assert.rejects(jobs[index].result(), { reason: "invalid_step", error: new RegExp(message) });
    }
    assert.deepEqual([effects, undone], [[], []]);

    const [deleted, ...canceled] = jobs;
    await assert.rejects(deleted.delete(), { code: "conflict" });
    await deleted.delete({ force: true });
    for (const job of canceled) await job.cancel().then(() => untilStatus(job, "canceled"));
    assert.deepEqual(undone, [canceled[0].id, canceled[1].id]);
  });

  test("signal_in_finally_is_sent_only_at_the_real_end", async (t) => {
    const refusals = [];
    const { raftq, flow } = startWorkflow(t, cluster, (job) =>
      job.waitFor("go").finally(() => recipient.sendSignal("done").catch((error) => refusals.push(error.constructor))),
    );
    const recipient = await raftq.submit(flow, null, { delayMs: DAY_MS });
    const job = await raftq.submit(flow);
    await until(() => refusals.length > 0);
    await job.sendSignal("go");
    await job.result();

    const { signals } = await raftq.request("GET", `/v1/jobs/${recipient.id}/steps/summary`);
    assert.deepEqual([refusals, signals], [[RunEndedError], [{ name: "done", count: 1 }]]);
  });
});
