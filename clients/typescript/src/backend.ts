/** The seam between the client and a cluster or the inline mode. */

import { type MessagePort, Worker as Thread } from "node:worker_threads";
import type { Transport } from "./transport/call.js";
import { resolveConfig } from "./transport/config.js";
import { Connection } from "./transport/connection.js";
import type { ClientOptions } from "./transport/options.js";
import type { KeeperSettings, ThreadData } from "./worker/protocol.js";
import { THREAD_SOURCE } from "./worker/thread-source.js";

export interface Backend {
  transport: Transport;
  /** Runs a lease keeper that talks to its worker through `port`, and settles when the keeper has exited. */
  runKeeper(settings: KeeperSettings, port: MessagePort): Promise<void>;
}

/** @internal */
export function createClusterBackend(options: ClientOptions, env?: NodeJS.ProcessEnv): Backend {
  const config = resolveConfig(options, env);
  const connection = new Connection(config);
  return {
    transport: connection,
    runKeeper: (settings, port) =>
      new Promise((resolve, reject) => {
        const { members, cluster } = connection;
        const workerData: ThreadData = { config, members, cluster, settings, port };
        // The thread needs none of the application's loaders, and flags such as `--input-type` would break it.
        const thread = new Thread(THREAD_SOURCE, { eval: true, workerData, transferList: [port], execArgv: [] });
        thread.on("error", reject);
        thread.on("exit", () => resolve());
      }),
  };
}
