import assert from "node:assert/strict";
import * as library from "raftq";
import runScenario from "./scenario.cjs";

void runScenario(assert, new library.Raftq({ timeoutMs: 60_000 }), library).then(() => console.log("done"));
