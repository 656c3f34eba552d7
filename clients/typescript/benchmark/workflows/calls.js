/**
 * Calls workflows in closed loops and runs them, all in this process, and prints the rate and the latencies as JSON.
 *
 *     node calls.js SETTINGS
 */

import { once } from "node:events";
import { Agent, request } from "node:http";
import { createServer } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, Raftq } from "../../dist/index.js";

/**
 * @typedef {object} Settings
 * @property {"raftq" | "restate"} system
 * @property {keyof typeof WORKLOADS} workload
 * @property {string[]} servers The nodes of raftq, or the ingress addresses of Restate.
 * @property {string} [admin] Restate's admin address.
 * @property {number} callers
 * @property {number} turns
 * @property {number} warm_up_seconds
 * @property {number} seconds
 *
 * @typedef {{ step: (name: string, action: () => unknown) => Promise<unknown>, sleep: (name: string, ms: number) => Promise<void> }} Steps
 * @typedef {() => Promise<unknown>} Caller
 */

const REPLY = "x".repeat(20_000);
const DEPLOYMENT_TIMEOUT_MS = 60_000;
const CALIBRATION_CALLS = 30;

/** @type {Settings} */
const settings = JSON.parse(process.argv[2]);

/** @type {Record<string, (steps: Steps) => Promise<string>>} */
const WORKLOADS = {
  plain: async () => "done",
  steps: async ({ step }) => {
    for (const name of ["a", "b", "c"]) await step(name, () => 1);
    return "done";
  },
  loop: async ({ step, sleep }) => {
    for (let turn = 0; turn < settings.turns; turn += 1) {
      await step(`think-${turn}`, () => REPLY);
      await sleep(`pace-${turn}`, 0);
    }
    return "done";
  },
};

const call = settings.system === "raftq" ? startRaftq() : await startRestate();
await measure(call, settings.warm_up_seconds);
const measurement = JSON.stringify(await measure(call, settings.seconds));
process.stdout.write(`${measurement}\n`, () => process.exit(0));

/** @returns {Caller} */
function startRaftq() {
  const raftq = new Raftq({ servers: settings.servers, timeoutMs: 60_000 });
  // Restate retries too. A workflow without retries needs one more write, which announces its first step.
  const flow = defineJob("flow", { retries: 3 });
  const worker = raftq.worker({ concurrency: settings.callers });
  void worker.handle(flow, (_, job) => WORKLOADS[settings.workload](job)).run();
  return async () => (await raftq.submit(flow, null)).result();
}

/** @returns {Promise<Caller>} */
async function startRestate() {
  const restate = await import("@restatedev/restate-sdk");
  const flow = (context) =>
    WORKLOADS[settings.workload]({
      step: (name, action) => context.run(name, action),
      sleep: (_, ms) => context.sleep(ms),
    });
  const services = [restate.service({ name: "bench", handlers: { flow, ping: async () => "done" } })];
  // With its defaults, Node.js closes a connection that has hundreds of concurrent invocations or resets many streams.
  const limits = { maxSessionMemory: 1_000, streamResetBurst: 1e9, streamResetRate: 1e9 };
  const server = createServer(limits, restate.createEndpointHandler({ services }));
  await once(server.listen(0, "127.0.0.1"), "listening");

  const agent = new Agent({ keepAlive: true });
  const deployment = { uri: `http://127.0.0.1:${server.address().port}` };
  await retry(() => post(agent, `http://${settings.admin}/deployments`, deployment));
  const ingress = await findFastest(settings.servers, (address) => post(agent, `http://${address}/bench/ping`, null));
  return () => post(agent, `http://${ingress}/bench/flow`, null);
}

/**
 * Any other node forwards each call to the partition's leader, whereas the client of raftq finds its leader itself.
 *
 * @param {string[]} addresses
 * @param {(address: string) => Promise<unknown>} ping
 * @returns {Promise<string>}
 */
async function findFastest(addresses, ping) {
  const latencies = new Map(addresses.map((address) => [address, []]));
  for (const address of addresses) await retry(() => ping(address));
  for (let round = 0; round < CALIBRATION_CALLS; round += 1) {
    for (const address of addresses) latencies.get(address).push(await timeCall(() => ping(address)));
  }
  const median = (address) => latencies.get(address).sort((a, b) => a - b)[CALIBRATION_CALLS / 2];
  return addresses.toSorted((a, b) => median(a) - median(b))[0];
}

/**
 * The nodes of a new cluster learn of its partitions and deployments asynchronously.
 *
 * @param {Caller} action
 * @returns {Promise<unknown>}
 */
async function retry(action) {
  const deadline = performance.now() + DEPLOYMENT_TIMEOUT_MS;
  for (;;) {
    try {
      return await action();
    } catch (error) {
      if (performance.now() > deadline) throw error;
      await sleep(100);
    }
  }
}

/**
 * Uses `node:http`, as the client of raftq does, because `fetch` would cost Restate's side more CPU time.
 *
 * @param {Agent} agent
 * @param {string} url
 * @param {unknown} body
 * @returns {Promise<unknown>}
 */
async function post(agent, url, body) {
  const sent = request(url, { method: "POST", agent, headers: { "content-type": "application/json" } });
  const [response] = await once(sent.end(JSON.stringify(body)), "response");
  let text = "";
  await once(
    response.setEncoding("utf8").on("data", (chunk) => (text += chunk)),
    "end",
  );
  if (response.statusCode >= 300) throw new Error(`${url} responded with ${response.statusCode}: ${text}`);
  return JSON.parse(text);
}

/**
 * @param {Caller} action
 * @returns {Promise<number>} The latency in milliseconds.
 */
async function timeCall(action) {
  const startedAt = performance.now();
  const result = await action();
  if (result !== "done") throw new Error(`unexpected result: ${JSON.stringify(result)}`);
  return performance.now() - startedAt;
}

/**
 * @param {Caller} action
 * @param {number} seconds
 * @returns {Promise<{ per_second: number, latencies_ms: number[] }>}
 */
async function measure(action, seconds) {
  const startedAt = performance.now();
  const latencies = [];
  const runLoop = async () => {
    do latencies.push(await timeCall(action));
    while (performance.now() < startedAt + seconds * 1_000);
  };
  await Promise.all(Array.from({ length: settings.callers }, runLoop));
  return { per_second: (latencies.length * 1_000) / (performance.now() - startedAt), latencies_ms: latencies };
}
