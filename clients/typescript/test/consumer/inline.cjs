/**
 * Runs a job in the inline mode, and returns its result.
 *
 * @param {import("raftq/testing").TestRaftq} raftq
 * @param {typeof import("raftq")} library
 * @returns {Promise<unknown>}
 */
module.exports = async function runInline(raftq, { defineJob }) {
  const task = defineJob("task");
  const job = await raftq.submit(task, []);
  await raftq.drain(raftq.worker().handle(task, (payload) => ({ isArray: payload instanceof Array })));
  return job.result();
};
