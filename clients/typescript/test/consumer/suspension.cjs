/** A workflow whose suspension rejects branches that the handler has not awaited yet. */

const { setTimeout: sleep } = require("node:timers/promises");

/**
 * @param {import("raftq").Raftq} raftq
 * @param {typeof import("raftq")} library
 * @returns {Promise<unknown>} The workflow's result.
 */
module.exports = async function runSuspension(raftq, { defineJob }) {
  const flow = defineJob("flow", { queue: `queue-${process.pid}-${Math.random()}` });
  const emit = process.emit;
  let cleanups = 0;
  const worker = raftq.worker().handle(flow, async (_, job) => {
    const reminder = (async () => await job.waitFor("reminder"))();
    const chained = job.waitFor("chained").then(() => "chained");
    const slow = (async () => {
      try {
        return await job.waitFor("slow");
      } finally {
        await sleep(20);
        cleanups += 1;
      }
    })();
    await job.waitFor("first");
    // This is what signal-exit does, which execa and write-file-atomic use.
    await job.step("convert", () => void (process.emit = emit));
    await job.waitFor("second");
    return [await reminder, await chained, await slow];
  });
  void worker.run();
  const job = await raftq.submit(flow);
  for (const [suspensions, names] of [
    [1, ["first"]],
    [2, ["reminder", "chained", "slow", "second"]],
  ]) {
    while (cleanups < suspensions) await sleep(10);
    for (const name of names) await job.sendSignal(name, name);
  }
  return job.result().finally(() => worker.stop());
};
