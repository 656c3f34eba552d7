/** What every project setup must be able to do. The caller supplies the package, so that it chooses how to load it. */

/**
 * Runs a snooze, a retry, a permanent failure and a dependency. `library` can be another copy than the client's.
 *
 * @param {typeof import("node:assert/strict")} assert A parameter, because an ES module bundle cannot `require` it.
 * @param {import("raftq").Raftq} raftq
 * @param {typeof import("raftq")} library
 */
module.exports = async function runScenario(assert, raftq, library) {
  const { defineJob, JobFailedError, PermanentError, RetryError, Snooze } = library;
  const queue = `queue-${process.pid}-${Math.random()}`;
  const task = defineJob("task", { queue, retries: 1, backoff: { baseMs: 3_600_000, capMs: 3_600_000 } });
  const failures = [];
  const worker = raftq.worker({ onFailed: (error) => failures.push(error.name) }).handle(task, (payload, job) => {
    if (payload === "permanent") throw new PermanentError("no such user");
    if (job.attempt === 1) throw new Snooze(0);
    if (job.attempt === 2) throw new RetryError("try again", { delayMs: 0 });
    return { isArray: payload instanceof Array, failures: job.failures };
  });

  const first = await raftq.submit(task, [], { runAt: new Date(Date.now() - 1_000) });
  const second = await raftq.submit(task, "permanent", { dependsOn: [first] });
  void worker.run();
  assert.deepEqual(await first.result(), { isArray: true, failures: 1 });
  await assert.rejects(second.result(), JobFailedError);
  assert.equal((await second.info()).status, "buried");
  await worker.stop();
  assert.deepEqual(failures, ["RetryError", "PermanentError"]);
};
