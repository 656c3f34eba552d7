// Runs a job on a node that the fixture of the installed client starts. Then stops a worker through the npm launcher.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob } from "raftq";
import { startNode } from "raftq/testing";

const double = defineJob("double");

async function runJob(node) {
  const worker = node.raftq.worker().handle(double, (number) => 2 * number);
  void worker.run();
  try {
    const job = await node.raftq.submit(double, 21);
    assert.equal(await job.result(), 42);
  } finally {
    await worker.stop();
  }
}

async function stopLaunchedWorker(node) {
  const command = ["node_modules/.bin/raftq", "worker", "--server", node.server, "--name", "launched"];
  const launcher = spawn(process.execPath, command, { stdio: "ignore", timeout: 60_000 });
  const exited = once(launcher, "exit");
  try {
    const listWorkers = async () => (await fetch(`${node.server}/v1/workers`)).text();
    while (!(await listWorkers()).includes("launched")) {
      assert.ok(launcher.exitCode === null && !launcher.killed, "the worker did not register");
      await sleep(50);
    }
    const [program] = (await readFile(`/proc/${launcher.pid}/cmdline`, "utf8")).split("\0");
    assert.match(program, /\/bin\/raftq$/);
    launcher.kill("SIGTERM");
    assert.deepEqual(await exited, [0, null]);
  } finally {
    launcher.kill("SIGKILL");
  }
}

const node = await startNode();
try {
  await runJob(node);
  await stopLaunchedWorker(node);
} finally {
  await node.stop();
}
