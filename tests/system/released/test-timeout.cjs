/** Gives each test a deadline. In Node.js 20, `--test-timeout` ends the whole file, so one hanging test would hide the rest. */

const runner = require("node:test");

const TIMEOUT_MS = 120_000;
const { test } = runner;

runner.test = (name, ...rest) => {
  const body = rest.pop();
  return test(name, { timeout: TIMEOUT_MS, ...rest[0] }, body);
};
require("node:module").syncBuiltinESMExports();
