/** Tests conflict policies, groups, limits and resources on a real node. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { defineJob, JobFailedError, PermanentError, Raftq, Snooze } from "raftq";
import { createDraft, isMergeable } from "../dist/submit/draft.js";
import { withoutDefaults } from "../dist/workflow/continuation.js";
import { startCluster } from "./support/cluster.js";
import { until } from "./support/until.js";

const HOUR_MS = 3_600_000;

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

const createClient = () => new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });

/** Returns a client, a name that no other test uses, a definition, and a function that starts a worker. */
function setUp(t) {
  const raftq = createClient();
  t.after(() => raftq.close());
  const name = randomUUID();
  const task = defineJob("task", { queue: name });
  const work = (handler) =>
    void raftq
      .worker({ onError: (error) => t.diagnostic(error.message), onFailed: () => undefined })
      .handle(task, handler)
      .run();
  return { raftq, name, task, work };
}

function failOnNull(payload) {
  if (payload === null) throw new PermanentError("no payload");
  return payload;
}

test("submit_with_conflict_policies_reports_each_outcome", async (t) => {
  const { raftq, name: unique, task, work } = setUp(t);
  const jobs = [await raftq.submit(task, 1, { unique }), await raftq.submit(task, 2, { unique })];
  jobs.push(await raftq.submit(task, null, { unique, onConflict: "replace" }));
  work(failOnNull);
  await assert.rejects(jobs[0].result(), JobFailedError);
  jobs.push(await raftq.submit(task, 3, { unique }));
  assert.equal(await jobs[0].result(), 3);
  assert.deepEqual(
    jobs.map((job) => job.outcome),
    ["created", "existing", "replaced", "retried"],
  );
});

test("fail_in_a_group_with_max_fails_holds_the_rest_and_runs_the_error_callback", async (t) => {
  const { raftq, name: group, task, work } = setUp(t);
  await raftq.submit(task, null, { groups: [group], maxFails: 1 });
  await raftq.submit(task, 1, { groups: [group], maxFails: 1, delayMs: HOUR_MS });
  const callback = await raftq.submit(task, "alert", { dependsOn: [{ group, statuses: ["error"] }] });
  work(failOnNull);
  const { counts, outcome } = await raftq.group(group).wait();
  assert.equal(counts.failed, 1);
  assert.equal(counts.onHold, 1);
  assert.equal(outcome, "error");
  assert.equal(await callback.result(), "alert");
});

test("wait_for_a_group_behind_outside_jobs_ends_when_no_member_can_run", async (t) => {
  const { raftq, name: group, task, work } = setUp(t);
  const inputs = [task.with(1), task.with(null)];
  await raftq.submitAll([...inputs, ...inputs.map((input) => task.with(2, { groups: [group], dependsOn: [input] }))]);

  const waiting = raftq.group(group).wait();
  assert.equal((await raftq.group(group).info()).settled, true);
  work(failOnNull);

  const { counts } = await waiting;
  assert.equal(counts.succeeded, 1);
  assert.equal(counts.waiting, 1);
});

test("fail_in_a_group_blocks_its_dependents_only_if_the_job_is_buried", async (t) => {
  const { raftq, name, task, work } = setUp(t);
  const submitFamily = (onFailure) =>
    raftq.submitAll([
      task.with(null, { groups: [name + onFailure], unique: name + onFailure, onFailure }),
      task.with("parent", { dependsOn: [{ group: name + onFailure, statuses: "any" }] }),
    ]);
  const [buried, blocked] = await submitFamily("bury");
  const [failed, parent] = await submitFamily("error");

  work(failOnNull);
  await assert.rejects(buried.result(), { status: "buried" });
  await assert.rejects(failed.result(), { status: "error" });
  assert.equal(await parent.result(), "parent");
  await assert.rejects(blocked.result(), {
    status: "blocked",
    message: new RegExp(`job ${buried.id}, which has failed`),
  });

  assert.equal((await raftq.submit(task, 1, { unique: `${name}bury` })).existed, true);
  assert.equal((await raftq.submit(task, 1, { unique: `${name}error` })).existed, false);
});

test("succeed_in_a_group_cancels_the_error_callback", async (t) => {
  const { raftq, name: group, task, work } = setUp(t);
  await raftq.submit(task, 1, { groups: [group] });
  const callback = await raftq.submit(task, "alert", { dependsOn: [{ group, statuses: ["error"] }] });
  work(failOnNull);
  await assert.rejects(callback.result(), { status: "canceled" });
});

test("claim_skips_jobs_with_resources_and_describes_the_other_jobs", async (t) => {
  const { raftq, task, work } = setUp(t);
  const runAt = new Date(Date.now() - HOUR_MS);
  const gpu = await raftq.submit(task, 1, { resources: { gpu: 0.5 }, priority: -1 });
  const job = await raftq.submit(task, 2, { tenant: "acme", retries: 2, runAt });
  work((_, { tenant, failures, retries, scheduledAt }) => [tenant, failures, retries, scheduledAt.getTime()]);
  assert.deepEqual(await job.result(), ["acme", 0, 2, runAt.getTime()]);
  assert.equal((await gpu.info()).attempts, 0);
});

test("snooze_with_a_limit_delays_the_other_jobs_of_the_group", async (t) => {
  const { raftq, name, task, work } = setUp(t);
  const limits = [`${name}:1`];
  const [, blocked, last] = await raftq.submitAll([task.with(429, { limits }), task.with(1, { limits }), task.with(2)]);
  work((payload) => {
    if (payload === 429) throw new Snooze(HOUR_MS, { limit: name });
  });
  await last.result();
  assert.equal((await blocked.info()).attempts, 0);
});

test("snooze_with_a_foreign_limit_snoozes_only_the_job", async (t) => {
  const { raftq, task, work } = setUp(t);
  const job = await raftq.submit(task, 1);
  work(() => Promise.reject(new Snooze(HOUR_MS, { limit: "other" })));
  await until(async () => (await job.info()).status === "delayed");
  assert.equal((await job.info()).attempts, 1);
});

test("submit_with_limits_adds_them_to_those_of_the_definition", () => {
  const sync = defineJob("sync", { limits: ["partner:5/s"] });
  const grant = { job: {}, op: { kind: "sync" } };

  for (const [limits, expected] of [
    [["customer-1:2"], ["partner:5/s", "customer-1:2"]],
    [["partner:5/s"], ["partner:5/s"]],
    [[], []],
  ]) {
    const request = sync.with(null, { limits });
    assert.deepEqual(createDraft(request).limits, expected);
    assert.deepEqual(createDraft(withoutDefaults(request, grant)).limits, expected);
  }
});

test("merge_accepts_only_the_default_conflict_policy", () => {
  const drafts = [{ onConflict: "keep" }, { onConflict: "replace" }, { spec: { on_conflict: "retry_failed" } }];
  assert.deepEqual(drafts.map(isMergeable), [true, false, false]);
});

test("start_batch_leaves_earlier_jobs_behind", async (t) => {
  const { raftq, name, task } = setUp(t);
  await raftq.submit(task, null, { groups: [name] });
  await raftq.group(name).startBatch();
  assert.equal((await raftq.group(name).info()).total, 0);
});

test("depend_on_unknown_group_or_without_outcome_is_rejected", async (t) => {
  const { raftq, name: group, task } = setUp(t);
  const submit = (options) => raftq.submit(task, "a", options);

  await assert.rejects(submit({ dependsOn: [{ group, statuses: ["success"] }] }), /there is no group/);
  await submit({ groups: [group], dependsOn: [{ group }] });
  await assert.rejects(submit({ dependsOn: [{ group }] }), /expected the outcomes/);
});
