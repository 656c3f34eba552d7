const assert = require("node:assert/strict");
const library = require("raftq");
const runScenario = require("./scenario.cjs");

void runScenario(assert, new library.Raftq({ timeoutMs: 60_000 }), library).then(() => console.log("done"));
