/**
 * Runs one agent loop through a proxy, and prints the bytes that passed in both directions and the number of runs as JSON.
 *
 *     node traffic.js PORT sleep|child TURNS
 */

import { once } from "node:events";
import { connect, createServer } from "node:net";
import { defineJob, Raftq } from "../../dist/index.js";

const REPLY = "x".repeat(20_000);
const [port, wait, turns] = process.argv.slice(2);

let bytes = 0;
const proxy = createServer({ noDelay: true }, (client) => {
  const node = connect({ host: "127.0.0.1", port: Number(port), noDelay: true });
  for (const [from, to] of [
    [client, node],
    [node, client],
  ]) {
    from.on("data", (chunk) => (bytes += chunk.length));
    from.on("error", () => to.destroy());
    from.pipe(to);
  }
});
await once(proxy.listen(0, "127.0.0.1"), "listening");

// The client learns the node's own address too, but uses it only if the proxy fails.
const raftq = new Raftq({ servers: `127.0.0.1:${proxy.address().port}`, timeoutMs: 60_000 });
const agent = defineJob("agent");
const tool = defineJob("tool");
const worker = raftq.worker({ concurrency: 1 }).handle(tool, () => null);
worker.handle(agent, async (_, job) => {
  for (let turn = 0; turn < Number(turns); turn += 1) {
    await job.step(`think-${turn}`, () => REPLY);
    await (wait === "sleep" ? job.sleep(`pace-${turn}`, 0) : job.child(`tool-${turn}`, tool.with(null)));
  }
  return job.attempt;
});
void worker.run();

const runs = await (await raftq.submit(agent, null)).result();
if (bytes < Number(turns) * REPLY.length)
  throw new Error("the client has bypassed the proxy; run again on an idle machine");
console.log(JSON.stringify({ bytes, runs }));
await raftq.close();
process.exit(0);
