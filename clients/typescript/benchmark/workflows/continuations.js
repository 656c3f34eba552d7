/**
 * Sends numbered signals to one entity that keeps continuing as a new job. Fails unless each arrives once and in order,
 * and prints the cost of a signal in each tenth of the run.
 *
 *     RAFTQ_BIN=target/release/raftq node continuations.js [SIGNALS]
 */

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, Raftq } from "../../dist/index.js";
import { startCluster } from "../../test/support/cluster.js";

const SIGNALS = Number(process.argv[2] ?? 50_000);
const SIGNALS_PER_JOB = 500;
/** How far the sender can be ahead of the handler. A backlog makes each continuation move unread signals. */
const MAX_BACKLOG = 1_000;
const PERIODS = 10;
const SIGNALS_PER_PERIOD = SIGNALS / PERIODS;
assert.ok(Number.isInteger(SIGNALS_PER_PERIOD) && SIGNALS > 0, `SIGNALS must be a positive multiple of ${PERIODS}`);

const cluster = await startCluster();
const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
const counter = defineJob("counter");
/** @type {{ wallMs: number, cpuMs: number }[]} */
const marks = [];
let received = 0;

const worker = raftq.worker().handle(counter, async (first, job) => {
  const end = Math.min(first + SIGNALS_PER_JOB, SIGNALS);
  for (let number = first; number < end; number += 1) {
    assert.equal(await job.waitFor(`number-${number}`, { signalName: "number" }), number);
    // A replay passes the same signals again.
    if (number === received && ++received % SIGNALS_PER_PERIOD === 0) mark();
  }
  return end < SIGNALS ? job.continueAs(counter.with(end)) : job.id;
});
void worker.run();

const entity = await raftq.submit(counter, 0, { unique: "counter" });
mark();
const [lastJob] = await Promise.all([entity.result(), sendAll()]);

const { signals: unread = [] } = await raftq.request("GET", `/v1/jobs/${lastJob}/steps/summary`);
assert.equal(received, SIGNALS);
assert.deepEqual(unread, []);
console.log(JSON.stringify({ signals: received, wall: costsOf("wallMs"), client_cpu: costsOf("cpuMs") }));
await raftq.close();
await cluster.stop();

/** @returns {Promise<void>} */
async function sendAll() {
  for (let number = 0; number < SIGNALS; number += 1) {
    while (number - received >= MAX_BACKLOG) await sleep(10);
    await raftq.sendSignal("counter", "number", number);
  }
}

/** @returns {void} */
function mark() {
  const { user, system } = process.cpuUsage();
  marks.push({ wallMs: performance.now(), cpuMs: (user + system) / 1_000 });
}

/**
 * The ratio omits the first period, which includes the warm-up, and the last, in which the sender finishes early.
 *
 * @param {"wallMs" | "cpuMs"} clock
 * @returns {{ us_per_signal: number[], late_to_early: number }}
 */
function costsOf(clock) {
  const costs = marks.slice(1).map((end, period) => ((end[clock] - marks[period][clock]) * 1_000) / SIGNALS_PER_PERIOD);
  return { us_per_signal: costs.map(Math.round), late_to_early: costs.at(-2) / costs[1] };
}
