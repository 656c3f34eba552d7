/** Installs the packed client outside the checkout, and runs the README's examples against a real node. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { copyFileSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { startCluster } from "./support/cluster.js";

const PACKAGE = fileURLToPath(new URL("..", import.meta.url));
const README = readFileSync(join(PACKAGE, "README.md"), "utf8");
const TSC = "tsc --noEmit --strict --target es2022 --module nodenext";

let cluster;
let project;

before(async () => {
  project = mkdtempSync(join(tmpdir(), "raftq-application-"));
  cluster = await startCluster();
  writeFileSync(join(project, "package.json"), "{}");
  // Other test files are reading dist/, so `prepack` must not rebuild that directory.
  await run(`npm pack --silent --ignore-scripts "${PACKAGE}" && npm install --offline --no-audit ./raftq-*.tgz`);
});
after(async () => {
  rmSync(project, { recursive: true });
  await cluster.stop();
});

/** Runs a shell command in the application's directory, with this package's development tools on the path. */
async function run(command) {
  const env = {
    ...process.env,
    RAFTQ_SERVER: cluster.servers[0],
    PATH: `${PACKAGE}/node_modules/.bin:${process.env.PATH}`,
  };
  delete env.NODE_TEST_CONTEXT;
  const { stdout } = await promisify(execFile)("bash", ["-ec", command], { cwd: project, env, timeout: 300_000 }).catch(
    (error) => assert.fail(`${error.message}${error.stdout}`),
  );
  return stdout;
}

function codeBlock(heading, language) {
  return README.slice(README.indexOf(`\n## ${heading}\n`)).match(new RegExp(`\`\`\`${language}\n([^]*?)\`\`\``))[1];
}

test("install_package_adds_no_dependencies", () => {
  assert.deepEqual(
    readdirSync(join(project, "node_modules")).filter((name) => !name.startsWith(".") && !name.startsWith("@")),
    ["raftq"],
  );
  assert.equal(Object.keys(JSON.parse(readFileSync(join(project, "package-lock.json"))).packages).length, 2);
});

test("run_quick_start_prints_the_result_and_exits", async () => {
  const source = codeBlock("Quick start", "ts");
  assert.ok(source.trimEnd().split("\n").length <= 30);
  writeFileSync(join(project, "quickstart.mts"), source);
  assert.equal(await run("tsx quickstart.mts"), codeBlock("Quick start", "text"));
});

test("run_testing_example_passes", async () => {
  writeFileSync(join(project, "example.mts"), `${codeBlock("Testing", "ts")}console.log("done");`);
  assert.equal(await run("tsx example.mts"), "done\n");
});

test("compile_application_checks_payloads_and_results", async () => {
  copyFileSync(join(PACKAGE, "test/consumer/types.mts"), join(project, "types.mts"));
  writeFileSync(join(project, "readme.mts"), codeBlock("Quick start", "ts"));
  assert.equal(await run(`${TSC} types.mts readme.mts`), "");
});

test("generate_types_with_the_documented_command_accepts_the_simplest_calls", async () => {
  const command = codeBlock("Types for the HTTP API", "sh");
  await run(command.replace("npx ", "").replace("127.0.0.1:7401", cluster.servers[0]));
  writeFileSync(join(project, "http.mts"), codeBlock("Types for the HTTP API", "ts"));
  assert.equal(await run(`${TSC} --skipLibCheck http.mts`), "");
});
