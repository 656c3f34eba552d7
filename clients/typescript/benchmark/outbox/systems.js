/** raftq and pg-boss behind one interface, with their default durability and retention. */

import { PgBoss } from "pg-boss";
import { defineJob, Raftq } from "../../dist/index.js";

const QUEUE = "bench";
const RAFTQ_CONCURRENCY = 256;

/** pg-boss is fastest if its workers fetch large batches, and fetch again at once after a full one. */
const PG_BOSS_WORK = { batchSize: 500, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };

/**
 * @typedef {object} System
 * @property {(connection: import("pg").PoolClient, payloads: object[]) => Promise<unknown>} enqueue
 * @property {(payload: object) => Promise<unknown>} [submitDirectly]
 * @property {() => Promise<number>} countCompleted
 * @property {() => Promise<unknown>} stop
 */

/**
 * @param {string[]} servers
 * @param {(count: number) => void} onStarted
 * @returns {System}
 */
export function startRaftq(servers, onStarted) {
  const raftq = new Raftq({ servers });
  const task = defineJob("task", { queue: QUEUE });
  void raftq
    .worker({ concurrency: RAFTQ_CONCURRENCY })
    .handle(task, () => onStarted(1))
    .run();
  return {
    enqueue: (connection, payloads) =>
      payloads.length === 1
        ? raftq.submitIn(connection, task, payloads[0])
        : raftq.submitAllIn(
            connection,
            payloads.map((payload) => task.with(payload)),
          ),
    submitDirectly: (payload) => raftq.submit(task, payload),
    async countCompleted() {
      const { queues } = await raftq.request("GET", "/v1/queues");
      return queues.find(({ name }) => name === QUEUE)?.totals.success ?? 0;
    },
    stop: () => raftq.close(),
  };
}

/**
 * With `notify`, a job starts at once, but the commits of its producers take turns. Otherwise, the workers poll.
 *
 * @param {string} url
 * @param {boolean} notify
 * @param {(count: number) => void} onStarted
 * @returns {Promise<System>}
 */
export async function startPgBoss(url, notify, onStarted) {
  const boss = new PgBoss({ connectionString: url, useListenNotify: notify });
  await boss.start();
  await boss.createQueue(QUEUE, { notify });
  // A notification wakes every worker, so further workers would only send empty fetches.
  const localConcurrency = notify ? 1 : 4;
  await boss.work(QUEUE, { ...PG_BOSS_WORK, localConcurrency }, async (jobs) => onStarted(jobs.length));
  return {
    enqueue(connection, payloads) {
      const db = { executeSql: (text, values) => connection.query(text, values) };
      if (payloads.length === 1) return boss.send(QUEUE, payloads[0], { db });
      return boss.insert(
        QUEUE,
        payloads.map((data) => ({ data })),
        { db },
      );
    },
    async countCompleted() {
      const { rows } = await boss.getDb().executeSql("SELECT count(*) FROM pgboss.job WHERE state = 'completed'");
      return Number(rows[0].count);
    },
    stop: () => boss.stop(),
  };
}
