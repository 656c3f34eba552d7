/**
 * Alternates between a lone submission and an emitted value, and prints the latencies of both as JSON.
 *
 *     node stream.js SERVERS SAMPLES
 */

import { EventEmitter, once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, Raftq } from "../../dist/index.js";

const WARM_UP_SAMPLES = 50;
/** Lets the previous call end and the reader's next poll arrive, so that each sample is alone. */
const PAUSE_MS = 5;
const [servers, samples] = process.argv.slice(2);

const raftq = new Raftq({ servers, timeoutMs: 60_000 });
const talker = defineJob("talker");
const idle = defineJob("idle", { queue: "unserved" });
const reader = new EventEmitter();

const worker = raftq.worker().handle(talker, async (_, job) => {
  const writes = [];
  const values = [];
  for (let sample = 0; sample < WARM_UP_SAMPLES + Number(samples); sample += 1) {
    writes.push(await timeAlone(() => raftq.submit(idle, "token")));
    values.push(await timeAlone(() => Promise.all([once(reader, "value"), job.emit("token")])));
  }
  return { write_ms: writes.slice(WARM_UP_SAMPLES), value_ms: values.slice(WARM_UP_SAMPLES) };
});
void worker.run();

const job = await raftq.submit(talker, null);
for await (const { type } of job.stream()) reader.emit(type);
console.log(JSON.stringify(await job.result()));
await raftq.close();

/**
 * @param {() => Promise<unknown>} action
 * @returns {Promise<number>} The latency in milliseconds.
 */
async function timeAlone(action) {
  await sleep(PAUSE_MS);
  const startedAt = performance.now();
  await action();
  return performance.now() - startedAt;
}
