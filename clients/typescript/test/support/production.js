/** The setup of docs/guides/production.md, in which the manual's examples run: a joined cluster, TLS and narrow roles. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

const LIBRARY = fileURLToPath(new URL("../../../../scripts/lib", import.meta.url));
/** The cluster runs until standard input closes, which also happens if this process dies. */
const PROGRAM = `
import json, pathlib, sys, tempfile
from joined_cluster import JoinedCluster

with tempfile.TemporaryDirectory() as directory, JoinedCluster(pathlib.Path(directory)) as cluster:
    tokens = {roles: cluster.token_file(roles.replace(",", "-"), roles) for roles in sys.argv[1:]}
    print(json.dumps({roles: cluster.client_environment(token) for roles, token in tokens.items()}), flush=True)
    sys.stdin.read()
`;

/** The roles of an example, which is both a worker and a submitter. */
export const WORKER = "work,submit";

/**
 * Returns the environment of an application for each list of roles.
 *
 * @param {...string} roles
 * @returns {Promise<{ environments: Record<string, NodeJS.ProcessEnv>, stop: () => Promise<unknown> }>}
 */
export async function startProductionCluster(...roles) {
  const env = { ...process.env, PYTHONPATH: LIBRARY, NODE_TEST_CONTEXT: undefined };
  const child = spawn("python3", ["-c", PROGRAM, ...roles], { env, stdio: ["pipe", "pipe", "inherit"] });
  const exited = once(child, "exit");
  const stop = () => {
    child.stdin.end();
    return exited;
  };

  for await (const line of createInterface(child.stdout)) return { environments: JSON.parse(line), stop };
  throw new Error("cannot start the cluster: see the error above");
}
