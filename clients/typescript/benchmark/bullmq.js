/** BullMQ on one Redis server that syncs every write before responding. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Queue, Worker } from "bullmq";
import { freePorts, HOST } from "../test/support/cluster.js";
import { until } from "../test/support/until.js";

/** @returns {Promise<import("./main.js").System>} */
export async function startBullmq() {
  const directory = mkdtempSync(join(tmpdir(), "raftq-redis-"));
  const [port] = await freePorts(1);
  const settings = { bind: HOST, port, dir: directory, appendonly: "yes", appendfsync: "always", save: "" };
  const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, String(value)]);

  const redis = spawn("redis-server", flags, { stdio: ["ignore", "pipe", "inherit"] });
  const exit = once(redis, "close");
  const kill = () => redis.kill("SIGKILL");
  process.once("exit", kill);

  let log = "";
  redis.stdout.on("data", (chunk) => (log += chunk));
  await until(() => log.includes("Ready to accept connections"));

  const queues = [];
  return {
    openQueue(name) {
      const connection = { host: HOST, port };
      const queue = new Queue(name, { connection });
      queues.push(queue);
      return {
        submit: (payload) => queue.add("task", payload),
        process: (count, concurrency) => processJobs(name, count, { connection, concurrency }),
        countCompleted: () => queue.getCompletedCount(),
      };
    },
    async stop() {
      await Promise.all(queues.map((queue) => queue.close()));
      process.off("exit", kill);
      kill();
      await exit;
      rmSync(directory, { recursive: true });
    },
  };
}

/**
 * @param {string} name
 * @param {number} count
 * @param {import("bullmq").WorkerOptions} options
 * @returns {Promise<void>}
 */
async function processJobs(name, count, options) {
  const worker = new Worker(name, async () => {}, options);
  let completed = 0;
  await new Promise((resolve, reject) => {
    worker.on("completed", () => ++completed === count && resolve());
    worker.on("error", reject);
  });
  await worker.close();
}
