/** Measures one system for benches/cluster/outbox. The argument is `Settings` as JSON, and the output is one line of JSON. */

import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { until } from "../../test/support/until.js";
import { startPgBoss, startRaftq } from "./systems.js";

const PAYLOAD = { text: "x".repeat(100) };
/** The producers pause beyond this many waiting jobs, so that the backlog cannot slow down the workers. */
const MAX_BACKLOG = 10_000;
/** Lets the previous job's outcome be stored before the next job is timed. */
const LATENCY_PAUSE_MS = 10;

/**
 * @typedef {object} Settings
 * @property {"raftq" | "pg-boss-notify" | "pg-boss-polling"} system
 * @property {string} url
 * @property {string[]} servers
 * @property {number} connections
 * @property {number} batch
 * @property {number} seconds
 * @property {number} warmUpSeconds
 */

/** @type {Settings} */
const settings = JSON.parse(process.argv[2]);
const pool = new pg.Pool({ connectionString: settings.url, max: settings.connections });
const counts = { enqueued: 0, started: 0 };
/** @type {((time: number) => void) | undefined} */
let onNextStart;

/** @param {number} count */
function onStarted(count) {
  counts.started += count;
  onNextStart?.(performance.now());
}

const system =
  settings.system === "raftq"
    ? startRaftq(settings.servers, onStarted)
    : await startPgBoss(settings.url, settings.system === "pg-boss-notify", onStarted);

/**
 * Returns the time at which the commit was sent.
 *
 * @param {number} batch
 * @returns {Promise<number>}
 */
async function commitJobs(batch) {
  const connection = await pool.connect();
  await connection.query("BEGIN");
  await system.enqueue(connection, Array(batch).fill(PAYLOAD));
  const sentAt = performance.now();
  await connection.query("COMMIT");
  connection.release();
  counts.enqueued += batch;
  return sentAt;
}

/** @returns {Promise<number>} The time of the call. */
async function submitDirectly() {
  const sentAt = performance.now();
  await system.submitDirectly(PAYLOAD);
  counts.enqueued += 1;
  return sentAt;
}

/** Waits until the system has stored the success of every job. */
async function drain() {
  await until(() => counts.started >= counts.enqueued);
  await until(async () => (await system.countCompleted()) === counts.enqueued);
}

/**
 * @param {number} batch
 * @returns {Promise<number>} Jobs per second.
 */
async function measureThroughput(batch) {
  let isRunning = true;
  const producers = Array.from({ length: settings.connections }, async () => {
    while (isRunning) await (counts.enqueued - counts.started < MAX_BACKLOG ? commitJobs(batch) : sleep(5));
  });

  await sleep(settings.warmUpSeconds * 1_000);
  const [startedBefore, begin] = [counts.started, performance.now()];
  await sleep(settings.seconds * 1_000);
  const perSecond = ((counts.started - startedBefore) * 1_000) / (performance.now() - begin);

  isRunning = false;
  await Promise.all(producers);
  await drain();
  return perSecond;
}

/**
 * @param {() => Promise<number>} send
 * @returns {Promise<number[]>} The milliseconds until each job's handler was called.
 */
async function measureLatency(send) {
  const samples = [];
  const end = performance.now() + settings.seconds * 500;
  do {
    const start = new Promise((resolve) => (onNextStart = resolve));
    const sentAt = await send();
    samples.push((await start) - sentAt);
    await sleep(LATENCY_PAUSE_MS);
  } while (performance.now() < end);
  onNextStart = undefined;
  return samples;
}

// The latencies follow the first load, which warms up the code, but precede the one that leaves many dead rows.
const single = await measureThroughput(1);
const latenciesMs = await measureLatency(() => commitJobs(1));
const directLatenciesMs = system.submitDirectly ? await measureLatency(submitDirectly) : [];
const batched = await measureThroughput(settings.batch);

await system.stop();
await pool.end();
console.log(JSON.stringify({ single, batched, latenciesMs, directLatenciesMs }));
