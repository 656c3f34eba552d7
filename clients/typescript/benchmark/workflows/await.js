/**
 * Compares the CPU time of an `await` in a workflow's handler with that of an `await` inside a step.
 *
 *     RAFTQ_BIN=target/release/raftq node await.js
 */

import { defineJob, Raftq } from "../../dist/index.js";
import { startCluster } from "../../test/support/cluster.js";

const AWAITS = 100_000;
const ROUNDS = 9;

const cluster = await startCluster();
const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
const flow = defineJob("flow");

const worker = raftq.worker().handle(flow, async (_, job) => {
  const inStep = [];
  const inHandler = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    inStep.push(await job.step(`round-${round}`, timeAwaits));
    inHandler.push(await timeAwaits());
  }
  return { step_us: median(inStep), handler_us: median(inHandler) };
});
void worker.run();

const result = await (await raftq.submit(flow, null)).result();
console.log(JSON.stringify({ ...result, ratio: result.handler_us / result.step_us }));
await raftq.close();
await cluster.stop();

/** @returns {Promise<number>} The CPU time of one awaited call in microseconds. */
async function timeAwaits() {
  const doNothing = async () => undefined;
  const before = process.cpuUsage();
  for (let count = 0; count < AWAITS; count += 1) await doNothing();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / AWAITS;
}

/**
 * @param {number[]} samples
 * @returns {number}
 */
function median(samples) {
  return samples.toSorted((a, b) => a - b)[samples.length >> 1];
}
