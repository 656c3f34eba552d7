/** Runs real raftq nodes on loopback. The tests and the benchmark share this module. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { until } from "./until.js";

/** Linux routes all of 127.0.0.0/8 to loopback. With its own address, a process cannot lose a port to another test. */
export const HOST =
  process.platform === "linux"
    ? `127.${164 + (process.pid >> 16)}.${(process.pid >> 8) & 255}.${process.pid & 255}`
    : "127.0.0.1";

// An explicit exit runs the handlers that kill the servers.
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

/**
 * @param {number} count
 * @returns {Promise<number[]>}
 */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, HOST));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/**
 * @param {number} size
 * @returns {Promise<{ servers: string[], stop: () => Promise<void> }>}
 */
export async function startCluster(size = 1) {
  if (!process.env.RAFTQ_BIN) throw new Error("cannot start raftq: set RAFTQ_BIN to the path of the binary");
  const directory = mkdtempSync(join(tmpdir(), "raftq-typescript-"));
  const addresses = (await freePorts(2 * size)).map((port) => `${HOST}:${port}`);
  const servers = addresses.slice(0, size);
  const members = servers.map(
    (api, index) => `[[member]]\nid = ${index + 1}\napi = "${api}"\npeer = "${addresses[size + index]}"\n`,
  );
  const logPath = join(directory, "nodes.log");
  const log = openSync(logPath, "a");

  const nodes = servers.map((_, index) => {
    const config = join(directory, `node${index + 1}.toml`);
    writeFileSync(
      config,
      `id = ${index + 1}\ndata_dir = "${directory}/node${index + 1}"\n${members.join("")}[pool]\nsize = 0\n`,
    );
    return spawn(resolve(process.env.RAFTQ_BIN), ["node", "--config", config, "--init-if-new"], {
      // A lone node would otherwise listen for two seconds in case it belongs to an existing cluster.
      env: { ...process.env, RAFTQ_TEST_UNKNOWN_TO_ALL: "yes" },
      stdio: ["ignore", log, log],
    });
  });

  const exits = nodes.map((node) => once(node, "close"));
  const kill = () => nodes.forEach((node) => node.kill("SIGKILL"));
  process.once("exit", kill);
  const stop = async () => {
    process.off("exit", kill);
    kill();
    await Promise.all(exits);
    rmSync(directory, { recursive: true });
  };

  try {
    for (const server of servers) {
      await until(async () => (await fetch(`http://${server}/readyz`).catch(() => undefined))?.ok);
    }
  } catch (cause) {
    const output = readFileSync(logPath, "utf8");
    await stop();
    throw new Error(`cannot start raftq: the nodes did not become ready\n${output}`, { cause });
  }
  return { servers, stop };
}
