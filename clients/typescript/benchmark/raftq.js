/** Three replicated raftq nodes with default settings. */

import { defineJob, Raftq } from "../dist/index.js";
import { startCluster } from "../test/support/cluster.js";

/** @returns {Promise<import("./main.js").System>} */
export async function startRaftq() {
  const cluster = await startCluster(3);
  const raftq = new Raftq({ servers: cluster.servers });
  return {
    openQueue: (name) => openQueue(raftq, cluster.servers[0], name),
    async stop() {
      await raftq.close();
      await cluster.stop();
    },
  };
}

/**
 * @param {Raftq} raftq
 * @param {string} server
 * @param {string} name
 * @returns {import("./main.js").BenchmarkQueue}
 */
function openQueue(raftq, server, name) {
  const task = defineJob("task", { queue: name });
  return {
    submit: (payload) => raftq.submit(task, payload),
    async process(count, concurrency) {
      let handled = 0;
      const worker = raftq.worker({ concurrency }).handle(task, () => {
        if (++handled === count) void worker.stop();
      });
      // The worker stops only after the cluster has acknowledged every result.
      await worker.run();
    },
    async countCompleted() {
      const { queues } = await (await fetch(`http://${server}/v1/queues`)).json();
      return queues.find((queue) => queue.name === name).totals.success;
    },
  };
}
