/** Runs a temporary PostgreSQL server and a relay for it. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

const LOCAL_POSTGRES = fileURLToPath(new URL("../../../../scripts/lib/local_postgres.py", import.meta.url));

/** @returns {Promise<{ url: string, stop: () => Promise<unknown> }>} */
export async function startPostgres() {
  // The server runs until standard input closes, which also happens if this process dies.
  const child = spawn("python3", [LOCAL_POSTGRES], { stdio: ["pipe", "pipe", "inherit"] });
  const exited = once(child, "exit");
  const stop = () => {
    child.stdin.end();
    return exited;
  };

  for await (const url of createInterface(child.stdout)) return { url, stop };
  throw new Error("cannot start PostgreSQL: see the error above");
}

/**
 * Resolves when the relay has created its tables.
 *
 * @param {string} url
 * @param {string[]} servers
 * @returns {Promise<{ stop: () => Promise<unknown> }>}
 */
export async function startRelay(url, servers) {
  const env = { ...process.env, RAFTQ_SERVER: servers.join() };
  const child = spawn(process.env.RAFTQ_BIN, ["relay", "--database", url], {
    env,
    stdio: ["ignore", "ignore", "pipe"],
  });
  const exited = once(child, "close");
  const kill = () => child.kill("SIGKILL");
  process.once("exit", kill);

  let log = "";
  await new Promise((resolve, reject) => {
    child.stderr.on("data", (text) => (log += text).includes("relaying") && resolve());
    exited.then(() => reject(new Error(`cannot start the relay: ${log}`)), reject);
  });
  return {
    stop() {
      kill();
      return exited;
    },
  };
}
