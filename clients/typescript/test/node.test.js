/** The fixture that starts a real node. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { defineJob, defineJobWith } from "raftq";
import { startNode } from "raftq/testing";
import { until } from "./support/until.js";

const task = defineJob("task");

function setVariables(t, variables) {
  const original = process.env;
  process.env = { ...original, ...variables };
  t.after(() => (process.env = original));
}

function createDirectory(t) {
  const directory = mkdtempSync(join(tmpdir(), "raftq-fixture-"));
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

function isDown(server) {
  return fetch(`${server}/healthz`).then(
    () => false,
    () => true,
  );
}

test("start_two_nodes_isolates_them_from_each_other_and_from_the_environment", async (t) => {
  setVariables(t, { RAFTQ_CONFIG: "missing.toml", RAFTQ_CA: "missing.pem", RAFTQ_TOKEN_FILE: "missing" });
  const nodes = await Promise.all([startNode(), startNode()]);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  await nodes[0].raftq.submit(task);
  assert.deepEqual(await Promise.all(nodes.map(({ raftq }) => raftq.countJobs())), [1, 0]);

  const running = nodes[0].raftq
    .worker()
    .handle(task, () => null)
    .run();
  await nodes[0].stop();
  await running;
  assert.equal(await isDown(nodes[0].server), true);
});

test("advance_past_a_delay_queues_the_job", async (t) => {
  const node = await startNode();
  t.after(node.stop);
  await node.raftq.submit(task, null, { delayMs: 86_400_000 });
  await node.waitUntilIdle();
  await assert.rejects(node.advance(-1), { code: "invalid" });
  await node.advance(86_400_000);
  assert.equal(await node.raftq.countJobs({ status: "queued" }), 1);
});

test("start_with_a_missing_or_failing_binary_explains_the_cause", async (t) => {
  const directory = createDirectory(t);
  const binary = join(directory, "raftq");
  await assert.rejects(startNode({ binary }), { code: "invalid", message: /set RAFTQ_BIN/ });
  writeFileSync(binary, "#!/bin/sh\necho the disk is full >&2\nexit 3\n", { mode: 0o755 });
  await assert.rejects(startNode({ binary }), { code: "unreachable", message: /status 3\nthe disk is full/ });
});

test("start_without_a_named_binary_uses_the_platform_package", async (t) => {
  const directory = createDirectory(t);
  const bin = join(directory, `node_modules/raftq-server-${process.platform}-${process.arch}/bin`);
  mkdirSync(bin, { recursive: true });
  writeFileSync(join(bin, "raftq"), "#!/bin/sh\necho from the package >&2\nexit 3\n", { mode: 0o755 });
  setVariables(t, { RAFTQ_BIN: "" });
  t.mock.method(process, "cwd", () => join(directory, "services/shop"));
  await assert.rejects(startNode(), { message: /from the package/ });
});

test("start_in_a_pnpm_project_finds_the_binary_through_the_launcher", async (t) => {
  const directory = createDirectory(t);
  const store = join(directory, "node_modules/.pnpm/raftq-server/node_modules");
  const bin = join(store, `raftq-server-${process.platform}-${process.arch}/bin`);
  for (const path of [bin, join(store, "raftq-server")]) mkdirSync(path, { recursive: true });
  writeFileSync(join(bin, "raftq"), "#!/bin/sh\necho from the store >&2\nexit 3\n", { mode: 0o755 });
  writeFileSync(join(store, "raftq-server/package.json"), "{}");
  symlinkSync(join(store, "raftq-server"), join(directory, "node_modules/raftq-server"));
  setVariables(t, { RAFTQ_BIN: "" });
  t.mock.method(process, "cwd", () => directory);
  await assert.rejects(startNode(), { message: /from the store/ });
});

test("attach_twice_runs_the_same_application_from_an_empty_node", async (t) => {
  const shared = await startNode();
  t.after(shared.stop);
  setVariables(t, { RAFTQ_TEST_SERVER: shared.server });
  const mail = defineJobWith({ queue: "mail", meta: { team: "shop" } })("mail", {
    limits: ["smtp"],
    meta: { tier: 1 },
  });
  const declarations = {
    schedules: { digest: { job: mail.with(null), cron: "@yearly" } },
    limits: { smtp: "1/d" },
    queues: { mail: { fair: true, deleteAfterMs: "never" } },
  };

  for (let round = 0; round < 2; round++) {
    const { raftq, server, stop } = await startNode();
    t.after(stop);
    assert.equal(server, shared.server);
    assert.equal(await raftq.countJobs(), 0);
    const changes = await raftq.deploy("shop", declarations);
    assert.equal(changes.map(({ action }) => action).join(), "create,create,update");

    await new Promise((onReady) =>
      raftq
        .worker({ onReady })
        .handle(mail, (_, job) => job.meta)
        .run(),
    );
    const job = await raftq.submit(mail, null);
    assert.deepEqual(await job.result({ timeoutMs: 60_000 }), { team: "shop", tier: 1 });
    assert.equal((await job.info()).queue, "mail");
    await raftq.submit(task);
    await stop();
  }
});

for (const [ending, code] of Object.entries({
  stop: "await node.stop()",
  exit_without_stop: "",
  kill: 'process.kill(process.pid, "SIGKILL")',
})) {
  test(`end_tests_by_${ending}_leaves_no_node_and_no_data`, async (t) => {
    const directory = createDirectory(t);
    const program = `import { startNode } from "raftq/testing"; const node = await startNode(); console.log(node.server); ${code}`;
    const child = spawn(process.execPath, ["--input-type=module", "--eval", program], {
      env: { ...process.env, TMPDIR: directory },
      stdio: ["ignore", "pipe", "inherit"],
    });
    const [[server]] = await Promise.all([once(createInterface(child.stdout), "line"), once(child, "exit")]);
    assert.equal(await until(async () => readdirSync(directory).length === 0 && (await isDown(server))), true);
  });
}
