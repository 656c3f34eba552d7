/**
 * Times features of the client, checks the work, and prints the seconds and the units by feature. The jobs that it reads
 * and changes come from `benches/cluster/features`.
 *
 *     node features.js PART SERVER SIZE
 */

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, Raftq } from "../../dist/index.js";
import { checkReplays } from "../../dist/testing/index.js";

const [PART, SERVER] = process.argv.slice(2);
const SIZE = Number(process.argv[4]);
const CONCURRENCY = 8;
const CALLS_IN_FLIGHT = 64;
const ROWS_PER_JOB = 2;

const raftq = new Raftq({ servers: [SERVER], timeoutMs: 300_000 });
const queue = "typescript";
const validate = (rows) => ({ value: rows.map(({ id, name, price }) => ({ id, name, price })) });
const echo = defineJob("echo", { queue });
const typedEcho = defineJob("typed-echo", {
  queue,
  schema: { "~standard": { version: 1, vendor: "bench", validate } },
});
const order = defineJob("order", { queue });

/** @type {Record<string, [seconds: number, units: number]>} */
const samples = {};
let effects = [];
let undone = [];
let isDeployed = false;

await { submissions, reads, actions, workflows }[PART]();
await raftq.close();
console.log(JSON.stringify(samples));

async function submissions() {
  const rows = range(SIZE * ROWS_PER_JOB).map((id) => ({ id, name: `item ${id}`, price: id / 4 }));
  await withWorker(async () => {
    assert.deepEqual(await timed("Send rows", () => call(echo, rows), rows.length), rows);
    assert.deepEqual(await timed("Send typed rows", () => call(typedEcho, rows), rows.length), rows);
  });

  const submit = async (feature, once) => {
    const request = (value) => echo.with(value, { groups: [queue], unique: once ? `${queue}-${value}` : undefined });
    const jobs = await timed(feature, () => raftq.submitAll(range(SIZE).map(request), { once }));
    const ids = new Set(jobs.map(({ id }) => id));
    assert.equal(ids.size, SIZE);
    return ids;
  };
  await submit("Submit", false);
  const first = await submit("Submit with keys", true);
  assert.deepEqual(await submit("Submit with keys again", true), first);
  await raftq.group(queue).startBatch();
  assert.deepEqual(await submit("Submit with keys to a new batch", true), first);
}

async function reads() {
  const group = "sweep";
  const lists = {
    List: () => raftq.listJobs({ group }),
    "List by state": () => raftq.listJobs({ group, state: "succeeded" }),
    "List by parameter": () => raftq.listJobs({ group, filter: "params.row >= 0" }),
    "Read a group's results": () => raftq.group(group).results(),
  };
  await collect(lists.List());
  for (const [feature, list] of Object.entries(lists)) {
    assert.equal((await timed(feature, () => collect(list()))).length, SIZE);
  }
  assert.equal(await timed("Count by state", () => raftq.countJobs({ group, state: "succeeded" })), SIZE);
}

/** The client has no bulk actions, so it lists the jobs and changes each. */
async function actions() {
  const act = async (feature, suffix, state, change) => {
    const selection = { queue: `TypeScript-${suffix}` };
    await timed(feature, async () =>
      forEach(await collect(raftq.listJobs(selection)), ({ id }) => change(raftq.job(id))),
    );
    assert.equal(await raftq.countJobs({ ...selection, state, filter: "diverged = false" }), SIZE);
  };
  await act("Unhold", "held", "waiting", (job) => job.unhold());
  await act("Hold", "held", "on_hold", (job) => job.hold());
  await act("Retry", "failed", "waiting", (job) => job.retry());
  await act("Accept new code", "diverged", "waiting", (job) => job.retry({ acceptCode: true }));
  await act("Cancel workflows", "diverged", "canceled", (job) => job.cancel());
  await act("Rerun", "diverged", "waiting", (job) => job.rerun());
}

async function workflows() {
  await withWorker(async () => {
    await call(order, { style: "plain", steps: 1 });
    const styles = { "Run steps": "plain", "Run steps with undos": "undo", "Call `changed`": "changed" };
    for (const [feature, style] of Object.entries(styles)) {
      effects = [];
      await timed(feature, () => call(order, { style, steps: SIZE }));
      assert.deepEqual(effects, range(SIZE));
    }
  });

  const cases = await startWaiting([
    { check: "Check the replay of steps", feature: "Replay steps", style: "plain", steps: SIZE },
    { feature: "Replay steps with undos", style: "undo", steps: SIZE },
    { feature: "Replay steps with a false `changed` each", style: "edited", steps: SIZE },
    { feature: "Undo steps", style: "undo", steps: SIZE, isCanceled: true },
    { check: "Check the replays of workflows", feature: "Resume workflows", style: "plain", count: SIZE },
    { feature: "Undo workflows", style: "undo", count: SIZE, isCanceled: true },
  ]);
  isDeployed = true;
  for (const { check, feature, count, steps, isCanceled, group, jobs } of cases) {
    if (check) assert.equal(await timed(check, () => checkReplays(createWorker(), { group })), count);

    effects = [];
    undone = [];
    const finish = async () => {
      await forEach(jobs, (job) => (isCanceled ? job.cancel() : job.sendSignal("approval", true)));
      return raftq.group(group).wait();
    };
    const { outcome } = await withWorker(() => timed(feature, finish));
    assert.equal(outcome, isCanceled ? "canceled" : "success");
    assert.deepEqual(effects, []);
    assert.deepEqual(undone, isCanceled ? jobs.flatMap(() => range(steps).reverse()) : []);
  }
}

/** Adds its workflows to each case, once all of them have run their steps and have suspended. */
async function startWaiting(cases) {
  effects = [];
  const started = [];
  for (const { style, count = 1, steps = 1, ...features } of cases) {
    const group = `${queue}-${started.length}`;
    const request = order.with({ style, steps, waits: true }, { groups: [group] });
    started.push({ ...features, count, steps, group, jobs: await raftq.submitAll(range(count).map(() => request)) });
  }

  const total = started.flatMap(({ jobs }) => jobs).length;
  await withWorker(async () => {
    while ((await raftq.countJobs({ queue, state: "waiting", filter: "wait_reasons.code = signal" })) < total)
      await sleep(50);
  });
  assert.equal(effects.length, SIZE * cases.length);
  return started;
}

async function handleOrder({ style, steps, waits }, job) {
  for (const index of range(steps)) {
    if (style === "changed") {
      assert.ok(await job.changed(`change-${index}`));
      effects.push(index);
      continue;
    }
    if (style === "edited" && isDeployed) assert.ok(!(await job.changed(`change-${index}`)));
    const options = style === "undo" ? { undo: () => undone.push(index) } : {};
    await job.step(`step-${index}`, () => effects.push(index), options);
  }
  if (waits) await job.waitFor("approval");
}

function createWorker() {
  const worker = raftq.worker({ concurrency: CONCURRENCY });
  for (const definition of [echo, typedEcho]) worker.handle(definition, (rows) => rows);
  return worker.handle(order, handleOrder);
}

/** Runs a new worker, which has cached no history. A first job keeps its start out of the measurements. */
async function withWorker(work) {
  const worker = createWorker();
  const running = worker.run();
  try {
    await call(echo, []);
    return await work();
  } finally {
    await worker.stop();
    await running;
  }
}

async function timed(feature, work, units = SIZE) {
  const started = performance.now();
  const result = await work();
  samples[feature] = [(performance.now() - started) / 1000, units];
  return result;
}

async function call(definition, payload) {
  return (await raftq.submit(definition, payload)).result();
}

async function forEach(items, change) {
  const remaining = items.values();
  const loop = async () => {
    for (const item of remaining) await change(item);
  };
  await Promise.all(range(CALLS_IN_FLIGHT).map(loop));
}

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

function range(length) {
  return Array.from({ length }, (_, index) => index);
}
