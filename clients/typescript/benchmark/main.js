/** Runs the benchmark that README.md describes, and prints a Markdown table. */

import assert from "node:assert/strict";
import { cpus } from "node:os";
import { parseArgs } from "node:util";
import { startBullmq } from "./bullmq.js";
import { startRaftq } from "./raftq.js";

/**
 * @typedef {object} BenchmarkQueue
 * @property {(payload: object) => Promise<unknown>} submit
 * @property {(count: number, concurrency: number) => Promise<void>} process Runs a worker until `count` jobs are complete.
 * @property {() => Promise<number>} countCompleted
 *
 * @typedef {{ openQueue: (name: string) => BenchmarkQueue, stop: () => Promise<void> }} System
 * @typedef {{ submit: number, process: number }} Rates Jobs per second.
 */

const SYSTEMS = { raftq: startRaftq, bullmq: startBullmq };
const CONCURRENCIES = [64, 256];
const TEXT = "x".repeat(100);

const { values } = parseArgs({
  options: { jobs: { type: "string", default: "50000" }, rounds: { type: "string", default: "5" } },
});
const [jobs, rounds] = [Number(values.jobs), Number(values.rounds)];
assert.ok(
  [jobs, rounds].every((value) => Number.isInteger(value) && value > 0),
  "--jobs and --rounds must be positive integers",
);

const samples = [];
for (let round = 1; round <= rounds; round += 1) {
  for (const concurrency of CONCURRENCIES) {
    const order = round % 2 === 1 ? ["raftq", "bullmq"] : ["bullmq", "raftq"];
    for (const system of order) {
      const sample = { round, concurrency, system, ...(await measureOnFreshServers(SYSTEMS[system], concurrency)) };
      console.error(JSON.stringify(sample));
      samples.push(sample);
    }
  }
}
printTable();

/**
 * @param {() => Promise<System>} start
 * @param {number} concurrency
 * @returns {Promise<Rates>}
 */
async function measureOnFreshServers(start, concurrency) {
  const system = await start();
  try {
    await measure(system.openQueue("warm-up"), Math.ceil(jobs / 10), concurrency);
    return await measure(system.openQueue("measured"), jobs, concurrency);
  } finally {
    await system.stop();
  }
}

/**
 * @param {BenchmarkQueue} queue
 * @param {number} count
 * @param {number} concurrency
 * @returns {Promise<Rates>}
 */
async function measure(queue, count, concurrency) {
  let submitted = 0;
  const submitUntilDone = async () => {
    while (submitted < count) await queue.submit({ n: submitted++, text: TEXT });
  };
  const startedAt = performance.now();
  await Promise.all(Array.from({ length: concurrency }, submitUntilDone));
  const submittedAt = performance.now();
  await queue.process(count, concurrency);
  const processedAt = performance.now();

  assert.equal(await queue.countCompleted(), count, "the server must report every job as completed");
  return {
    submit: Math.round((count * 1000) / (submittedAt - startedAt)),
    process: Math.round((count * 1000) / (processedAt - submittedAt)),
  };
}

function printTable() {
  console.log(`Node.js ${process.version}, ${cpus().length} x ${cpus()[0]?.model}, ${jobs} jobs per run.`);
  console.log(`Jobs per second, as the median (and range) of ${rounds} rounds:\n`);
  console.log("| Operation | Concurrency | raftq, three nodes | BullMQ, one Redis | Ratio |\n|---|---|---|---|---|");

  for (const operation of ["submit", "process"]) {
    for (const concurrency of CONCURRENCIES) {
      const [raftq, bullmq] = Object.keys(SYSTEMS).map((system) =>
        summarize(
          samples
            .filter((sample) => sample.system === system && sample.concurrency === concurrency)
            .map((sample) => sample[operation]),
        ),
      );
      console.log(
        `| ${operation} | ${concurrency} | ${raftq.text} | ${bullmq.text} | ${(raftq.median / bullmq.median).toFixed(2)} |`,
      );
    }
  }
}

/**
 * @param {number[]} rates
 * @returns {{ median: number, text: string }}
 */
function summarize(rates) {
  const sorted = rates.toSorted((a, b) => a - b);
  const median = Math.round((sorted[(sorted.length - 1) >> 1] + sorted[sorted.length >> 1]) / 2);
  return { median, text: `${median} (${sorted[0]} to ${sorted.at(-1)})` };
}
