/** Runs a real single-node cluster for an application's tests. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, realpathSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClusterBackend } from "../backend.js";
import { Raftq } from "../client.js";
import { messageOf, RaftqError } from "../errors.js";
import { monotonicNow, setTimeout } from "../timers.js";
import { Call } from "../transport/call.js";
import { resolveConfig } from "../transport/config.js";
import { Connection } from "../transport/connection.js";
import { checkOptionNames, checkRange, invalid } from "../validate.js";
import { reset } from "./reset.js";

const HOST = "127.0.0.1";
const DEFAULT_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 10;
/** Another process can take a free port before the node listens on it. */
const MAX_STARTS = 3;
/** Standard input closes when the test process dies, even from a signal that runs no exit handler. */
const WATCHDOG_SCRIPT = 'read -r _; kill -KILL "$1"; sleep 1; rm -rf "$2"';

export interface NodeOptions {
  /** The `raftq` program. Defaults to `RAFTQ_BIN`, then to the npm package `raftq-server-linux-x64` or `-arm64`, then to `raftq` on the `PATH`. */
  binary?: string | undefined;
  /**
   * Attaches to a running `raftq node --test-clock` instead, and first deletes its jobs and schedules. Without `binary`,
   * defaults to `RAFTQ_TEST_SERVER`.
   */
  server?: string | undefined;
  /** How long the start and `waitUntilIdle` can take, and the `timeoutMs` of the client. Defaults to 60,000. */
  timeoutMs?: number | undefined;
}

export interface TestNode {
  /** The node's URL, for `servers` or `RAFTQ_SERVER`. */
  readonly server: string;
  /** A client for this node, which ignores the `RAFTQ_` variables. */
  readonly raftq: Raftq;
  /**
   * Skips time, and resolves once the delays, retries, sleeps and schedules in that time are due. Running jobs keep their
   * leases. A sleep begins when its workflow reaches it, so call `waitUntilIdle` first.
   */
  advance(ms: number): Promise<void>;
  /** Resolves when no job is running or ready to run. Rejects with the code `wait_timeout` after `timeoutMs`. */
  waitUntilIdle(): Promise<void>;
  /** Closes the client, stops the node and deletes its data. An attached node keeps running. */
  stop(): Promise<void>;
}

interface Activity {
  idle: boolean;
  running: number;
  ready: number;
}

/** Starts `raftq node` on loopback, with free ports and an empty temporary directory, and waits until it is ready. */
export async function startNode(options: NodeOptions = {}): Promise<TestNode> {
  checkOptionNames(options, ["binary", "server", "timeoutMs"]);
  if (options.server && options.binary) throw invalid("server", "it cannot be combined with binary; choose one");
  const timeoutMs = checkRange("timeoutMs", options.timeoutMs ?? DEFAULT_TIMEOUT_MS, 1, Infinity);
  const deadline = monotonicNow() + timeoutMs;

  const server = options.server ?? (options.binary ? undefined : process.env.RAFTQ_TEST_SERVER);
  if (server) {
    const url = server.includes("://") ? server : `http://${server}`;
    const attached = toTestNode({ server: url, stop: () => Promise.resolve() }, timeoutMs);
    await reset(attached.raftq, deadline);
    return attached;
  }

  const binary = options.binary ?? (process.env.RAFTQ_BIN || findPackagedBinary() || "raftq");
  for (let starts = 1; ; starts += 1) {
    const node = await NodeProcess.spawn(binary);
    try {
      await node.untilReady(deadline);
      return toTestNode(node, timeoutMs);
    } catch (cause) {
      const log = node.readLog();
      await node.stop();
      if (starts < MAX_STARTS && monotonicNow() < deadline) continue;
      throw new RaftqError("unreachable", `cannot start ${binary}: ${messageOf(cause)}\n${log}`.trimEnd(), { cause });
    }
  }
}

/** With pnpm, only `raftq-server` itself can see the package for this platform. */
function findPackagedBinary(): string | undefined {
  const project = join(process.cwd(), "package.json");
  const binary = `raftq-server-${process.platform}-${process.arch}/bin/raftq`;
  const launcher = findPackageFile("raftq-server/package.json", project);
  return findPackageFile(binary, project) ?? (launcher && findPackageFile(binary, realpathSync(launcher)));
}

/** Looks where Node.js would look for an import in `importer`, whatever files the package exports. */
function findPackageFile(file: string, importer: string): string | undefined {
  const directories = createRequire(importer).resolve.paths(file) ?? [];
  return directories.map((directory) => join(directory, file)).find((path) => existsSync(path));
}

function toTestNode(node: Pick<NodeProcess, "server" | "stop">, timeoutMs: number): TestNode {
  const options = { servers: node.server, timeoutMs };
  const raftq = new Raftq(options, createClusterBackend(options, {}));
  const stop = (): Promise<void> => raftq.close().finally(() => node.stop());
  return {
    server: node.server,
    raftq,
    advance: (ms) => advance(raftq, ms),
    waitUntilIdle: () => waitUntilIdle(raftq, timeoutMs),
    stop,
  };
}

async function advance(raftq: Raftq, ms: number): Promise<void> {
  const body = { advance_ms: Math.round(checkRange("ms", ms, 0, Number.MAX_SAFE_INTEGER)) };
  await raftq.request("POST", "/v1/test/clock", { body });
}

async function waitUntilIdle(raftq: Raftq, timeoutMs: number): Promise<void> {
  const deadline = monotonicNow() + timeoutMs;
  for (;;) {
    const { idle, running, ready } = await raftq.request<Activity>("GET", "/v1/test/idle");
    if (idle) return;
    if (monotonicNow() >= deadline) {
      const remaining = `${running} running and ${ready} ready jobs remain`;
      throw new RaftqError("wait_timeout", `the node is not idle: ${remaining}; check that a worker serves them`);
    }
    await pause();
  }
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
}

class NodeProcess {
  readonly #exited = new AbortController();
  readonly #watchdog: ChildProcess;

  private constructor(
    private readonly child: ChildProcess,
    private readonly directory: string,
    readonly server: string,
    private readonly peer: string,
  ) {
    const watchdogArgs = ["-c", WATCHDOG_SCRIPT, "sh", String(child.pid), directory];
    this.#watchdog = spawn("/bin/sh", watchdogArgs, { stdio: ["pipe", "ignore", "ignore"], detached: true });
    child.once("exit", (code, signal) => {
      // The process ID is now free for reuse, so the watchdog must not signal it.
      this.#watchdog.kill("SIGKILL");
      this.#exited.abort(new Error(`the node exited with ${signal ?? `status ${String(code)}`}`));
    });
    // A test that forgets to stop the node must still end.
    for (const handle of [child, this.#watchdog, this.#watchdog.stdin as Socket]) handle.unref();
  }

  static async spawn(binary: string): Promise<NodeProcess> {
    const [api, peer] = await findFreeAddresses();
    const directory = mkdtempSync(join(tmpdir(), "raftq-test-"));
    const args = [
      "node",
      "--test-clock",
      "--data-dir",
      join(directory, "data"),
      "--api",
      api,
      "--peer",
      peer,
      "--pool-size",
      "0",
    ];
    // The settings of a developer's own node must not reach this one.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("RAFTQ_")));

    const log = openSync(join(directory, "node.log"), "a");
    try {
      const child = spawn(binary, args, { env, stdio: ["ignore", log, log] });
      await once(child, "spawn");
      return new NodeProcess(child, directory, `http://${api}`, peer);
    } catch (error) {
      rmSync(directory, { recursive: true });
      const hint = "install raftq, or set RAFTQ_BIN; without Linux, set RAFTQ_TEST_SERVER to a node in a container";
      throw invalid("binary", `cannot run ${binary}: ${messageOf(error)}; ${hint}`, error);
    } finally {
      closeSync(log);
    }
  }

  async untilReady(deadline: number): Promise<void> {
    const connection = new Connection(resolveConfig({ servers: this.server }, {}));
    try {
      // A read is retried until the node has elected itself.
      await connection.send(new Call("GET", "/v1/queues"), deadline, this.#exited.signal);
      const cluster = await connection.send(new Call("GET", "/v1/cluster"), deadline, this.#exited.signal);
      const { members } = cluster as { members: { peer: string }[] };
      if (members[0]?.peer !== this.peer) throw new Error(`another node has taken ${this.server}`);
    } finally {
      connection.close();
    }
  }

  readLog(): string {
    return readFileSync(join(this.directory, "node.log"), "utf8");
  }

  async stop(): Promise<void> {
    if (!this.#exited.signal.aborted) {
      this.child.ref();
      this.child.kill("SIGKILL");
      await once(this.child, "exit");
    }
    rmSync(this.directory, { recursive: true, force: true });
  }
}

async function findFreeAddresses(): Promise<[string, string]> {
  const servers = [createServer().listen(0, HOST), createServer().listen(0, HOST)];
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `${HOST}:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses as [string, string];
}
