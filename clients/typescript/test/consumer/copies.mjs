/** Mixes the ES module with the CommonJS build, and with a second installation. */

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import * as library from "raftq";
import * as installedTwice from "raftq-copy";
import runScenario from "./scenario.cjs";

const raftq = new library.Raftq({ timeoutMs: 60_000 });
for (const copy of [createRequire(import.meta.url)("raftq"), installedTwice]) {
  assert.notEqual(copy.Raftq, library.Raftq);
  await runScenario(assert, raftq, copy);

  const task = copy.defineJob("task", { queue: "copies" });
  const foreignJob = await new copy.Raftq({ timeoutMs: 60_000 }).submit(task);
  assert.equal((await (await raftq.submit(task, null, { dependsOn: [foreignJob] })).info()).status, "blocked");

  class UnknownUser extends copy.PermanentError {}
  assert.ok(new UnknownUser() instanceof library.PermanentError && new UnknownUser() instanceof UnknownUser);
  assert.ok(!(new library.PermanentError() instanceof UnknownUser));
}
console.log("done");
