/** A CommonJS library with its own copy of the package. `types.mts` uses its definition and passes it a client. */

import type { Raftq } from "raftq";
import { defineJob } from "raftq-copy";

export const greet = defineJob<{ name: string }, string>("greet");

export async function welcome(raftq: Raftq): Promise<string> {
  return (await raftq.submit(greet, { name: "world" })).result();
}
