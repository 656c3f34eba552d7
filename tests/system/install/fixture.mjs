// Runs a job on a node that the fixture of the installed client starts. Then uses the command that npm has linked.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob } from "raftq";
import { startNode } from "raftq/testing";

const COMMAND = "node_modules/.bin/raftq";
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

/** Node.js has a flag of the same name, and would exit because the file exists only on the worker. */
async function submitWithEnvFile(node) {
  const file = "/only/on/the/worker.env";
  const command = ["submit", "--server", node.server, "--queue", "remote", "--env-file", file, "--", "true"];
  const id = Number(execFileSync(COMMAND, command, { encoding: "utf8" }));
  const stored = await (await fetch(`${node.server}/v1/jobs/${id}?fields=ops`)).text();
  assert.ok(stored.includes(`"env_file":"${file}"`), stored);
}

async function stopLaunchedWorker(node) {
  const command = ["worker", "--server", node.server, "--name", "launched"];
  const launcher = spawn(COMMAND, command, { stdio: "ignore", timeout: 60_000 });
  const exited = once(launcher, "exit");
  try {
    const listWorkers = async () => (await fetch(`${node.server}/v1/workers`)).text();
    while (!(await listWorkers()).includes("launched")) {
      assert.ok(launcher.exitCode === null && !launcher.killed, "the worker did not register");
      await sleep(50);
    }
    launcher.kill("SIGTERM");
    assert.deepEqual(await exited, [0, null]);
  } finally {
    launcher.kill("SIGKILL");
  }
}

const node = await startNode();
try {
  await runJob(node);
  await submitWithEnvFile(node);
  await stopLaunchedWorker(node);
} finally {
  await node.stop();
}
