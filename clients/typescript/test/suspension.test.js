/** Work outside steps can delay a suspension, but does not change how a workflow ends. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { MessageChannel } from "node:worker_threads";
import { startCluster } from "./support/cluster.js";
import { until } from "./support/until.js";
import { startWorkflow, untilStatus } from "./support/workflow.js";

const DAY_MS = 86_400_000;

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

describe("suspension", { concurrency: true }, () => {
  test("reach_step_after_the_suspension_resumes_the_job", async (t) => {
    // Like a query on an open connection, an event needs no new resource.
    const database = new EventEmitter();
    const { raftq, flow } = startWorkflow(t, cluster, (job) => {
      const asked = once(database, "row").then(() => job.step("ask", () => "sent"));
      return Promise.race([asked, job.sleep("limit", DAY_MS)]);
    });
    const job = await raftq.submit(flow);
    await untilStatus(job, "blocked");

    database.emit("row");
    await until(() => database.emit("row"));
    assert.equal(await job.result(), "sent");
    assert.equal((await job.info()).attempts, 2);
  });

  test("reach_step_in_the_first_callback_after_the_suspension_resumes_the_job", async (t) => {
    const { port1: database, port2: connection } = new MessageChannel();
    t.after(() => database.close());
    const { raftq, flow } = startWorkflow(t, cluster, (job) => {
      if (job.attempt > 1) database.postMessage("row");
      const asked = once(connection, "message").then(() => job.step("ask", () => "sent"));
      // The event loop receives a message before it runs the next immediate.
      return Promise.race([asked, job.sleep("limit", DAY_MS).finally(() => database.postMessage("row"))]);
    });
    const job = await raftq.submit(flow);
    await untilStatus(job, "success");
    assert.equal(await job.result(), "sent");
  });

  test("finish_work_that_outlasts_its_bound_resumes_the_job", async (t) => {
    const download = new EventEmitter();
    const handler = (job) => {
      const ticker = setInterval(() => undefined, DAY_MS);
      const downloaded = job.attempt === 1 ? once(download, "end") : Promise.resolve();
      const saved = downloaded.then(() => job.step("save", () => "saved"));
      return Promise.race([saved, job.waitFor("stop")]).finally(() => clearInterval(ticker));
    };
    const { raftq, flow } = startWorkflow(t, cluster, handler, { pendingWorkTimeoutMs: 1 });
    const job = await raftq.submit(flow);
    await untilStatus(job, "blocked");

    download.emit("end");
    await untilStatus(job, "success");
  });

  test("race_wait_against_a_timer_outlasts_the_timer_or_fails", async (t) => {
    const timers = [];
    t.after(() => timers.forEach(clearTimeout));
    const handler = (job) => {
      const timeout = new Promise((resolve) => timers.push(setTimeout(resolve, job.payload, "timeout")));
      return Promise.race([job.waitFor("approval"), timeout]);
    };
    const { raftq, flow } = startWorkflow(t, cluster, handler, { pendingWorkTimeoutMs: 1 });
    assert.equal(await (await raftq.submit(flow, 200)).result(), "timeout");

    // After a stall, the time limit can overtake a correct client. It always overtakes an incorrect one.
    const { error } = await until(async () => {
      const job = await raftq.submit(flow, DAY_MS, { timeLimitMs: 4_000 });
      return job.result().catch((failure) => failure.reason === "invalid_step" && failure);
    });
    assert.match(error, /has a timer/);
  });

  test("race_step_against_a_timer_before_a_wait_replays_the_same_winner", async (t) => {
    let hasWait = false;
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      const card = job.step("card", () => until(() => hasWait).then(() => "card"));
      const winner = await Promise.race([card, sleep(200, "timer")]);
      await Promise.all([card, job.waitFor("go")]);
      return winner;
    });
    const job = await raftq.submit(flow);
    hasWait = await until(async () => (await raftq.request("GET", `/v1/jobs/${job.id}/history`)).steps.length > 0);
    await untilStatus(job, "blocked");

    await job.sendSignal("go");
    assert.equal(await job.result(), "timer");
  });

  test("return_after_the_suspension_began_resumes_the_job", async (t) => {
    const database = new EventEmitter();
    let hasRunEnded = false;
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      job.sleep("reminder", DAY_MS).catch(() => (hasRunEnded = true));
      await once(database, "row");
      return job.attempt;
    });
    const job = await raftq.submit(flow);
    await until(() => hasRunEnded);

    database.emit("row");
    await until(() => database.emit("row"));
    assert.equal(await job.result(), 2);
  });

  test("finish_work_before_a_wait_suspends_without_a_warning", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, async (job) => {
      await sleep(1);
      await job.step("charge", () => sleep(1));
      await sleep(1);
      await job.sleep("cool-off", DAY_MS);
    });
    const job = await raftq.submit(flow);
    await untilStatus(job, "blocked");
    assert.deepEqual(await job.logs(), []);
  });

  test("keep_ticker_running_suspends_before_the_time_limit", async (t) => {
    const { raftq, flow } = startWorkflow(t, cluster, (job) => {
      const ticker = setInterval(() => undefined, DAY_MS);
      return job.waitFor("paid").finally(() => clearInterval(ticker));
    });
    // After a stall, the time limit can overtake a correct client. It always overtakes an incorrect one.
    const job = await until(async () => {
      const job = await raftq.submit(flow, null, { timeLimitMs: 4_000 });
      await until(async () => ["blocked", "buried"].includes((await job.info()).status));
      return (await job.info()).status === "blocked" && job;
    });
    await job.sendSignal("paid", true);
    assert.equal(await job.result(), true);
    assert.match((await job.logs())[0].text, /might have pending work/);
  });

  test("reject_unrelated_promise_after_a_suspension_still_ends_the_process", async () => {
    const program = `
      import { setTimeout as sleep } from "node:timers/promises";
      import { defineJob, Raftq } from "raftq";
      const raftq = new Raftq({ servers: ${JSON.stringify(cluster.servers)}, timeoutMs: 60_000 });
      const flow = defineJob("flow", { queue: "unrelated" });
      const { emit } = process;
      const submitted = await raftq.submit(flow);
      const worker = raftq.worker().handle(flow, (_, job) => {
        job.waitFor("branch").catch(() => {
          process.emit = emit;
          throw new Error("wrapped");
        });
        return job.waitFor("main");
      });
      void worker.run();
      while ((await submitted.info()).status !== "blocked") await sleep(10);
      await worker.stop();
      Promise.reject(new Error("unrelated"));`;
    const options = { cwd: new URL("..", import.meta.url) };
    const exit = promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], options);
    await assert.rejects(exit, { code: 1, stderr: /^Error: unrelated/m });
  });
});
