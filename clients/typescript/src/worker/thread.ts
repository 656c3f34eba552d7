/** The entry point of the lease keeper's thread. */

import { workerData } from "node:worker_threads";
import { Connection } from "../transport/connection.js";
import { LeaseKeeper } from "./keeper.js";
import type { ThreadData } from "./protocol.js";

const { config, members, cluster, settings, port } = workerData as ThreadData;
const connection = new Connection(config);
connection.learnMembers(members, cluster);
connection.prefetchAddresses();
// A rejection reaches the session as the thread's `error` event.
void new LeaseKeeper(connection, settings, port).run().finally(() => connection.close());
