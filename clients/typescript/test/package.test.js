/** Installs the packed client outside the checkout, and runs the manual's examples and common project setups. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { startProductionCluster, WORKER } from "./support/production.js";

const PACKAGE = join(import.meta.dirname, "..");
const MANUAL = readFileSync(join(PACKAGE, "../../docs/clients/typescript.md"), "utf8");
const INTEGRATIONS_PAGE = readFileSync(join(PACKAGE, "../../docs/clients/typescript-integrations.md"), "utf8");
const TESTING_PAGE = readFileSync(join(PACKAGE, "../../docs/clients/testing.md"), "utf8");
const TSC = "tsc --noEmit --strict --target es2022 --module nodenext";
/** The package supports TypeScript 5, whose default module resolution ignores `exports`. */
const TSC_5 = `node "${PACKAGE}/node_modules/typescript/bin/tsc" --noEmit --strict --target es2022`;

let cluster;
let project;
let installed;

before(async () => {
  project = mkdtempSync(join(tmpdir(), "raftq-application-"));
  // The cluster starts while npm runs.
  const starting = startProductionCluster(WORKER);
  try {
    await install();
  } finally {
    cluster = await starting;
  }
});
after(async () => {
  rmSync(project, { recursive: true });
  await cluster.stop();
});

async function install() {
  writeFileSync(join(project, "package.json"), "{}");
  cpSync(join(PACKAGE, "test/consumer"), project, { recursive: true });
  await run(`npm install --offline --no-audit --ignore-scripts ./${await pack()}`);
  installed = readdirSync(join(project, "node_modules"));
  // TypeScript merges the copies that have the same version.
  await run(
    "cp -r node_modules/raftq node_modules/raftq-copy && cd node_modules/raftq-copy && npm pkg set version=0.0.1",
  );
}

/** Runs a shell command in the application's directory, with this package's development tools on the path. */
async function run(command) {
  const env = {
    ...(cluster?.environments[WORKER] ?? process.env),
    RAFTQ_BIN: process.env.RAFTQ_BIN,
    PATH: `${PACKAGE}/node_modules/.bin:${process.env.PATH}`,
  };
  const { stdout } = await promisify(execFile)("bash", ["-ec", command], { cwd: project, env, timeout: 300_000 }).catch(
    (error) => assert.fail(`${error.message}${error.stdout}`),
  );
  return stdout;
}

/** Packs a copy without `prepare`, which npm always runs, because other test files are reading dist/. */
async function pack() {
  const source = join(project, "source");
  const filter = (path) => !/^(node_modules|build|benchmark)$/.test(relative(PACKAGE, path));
  cpSync(PACKAGE, source, { recursive: true, filter });
  const tarball = await run("(cd source && npm pkg delete scripts.prepare) && npm pack --silent ./source");
  rmSync(source, { recursive: true });
  return tarball.trim();
}

function codeBlock(heading, language, page = MANUAL) {
  return page.slice(page.indexOf(`## ${heading}\n`)).match(new RegExp(`\`\`\`${language}\n([^]*?)\`\`\``))[1];
}

test("install_package_adds_no_dependencies", () => {
  assert.deepEqual(
    installed.filter((name) => !name.startsWith(".") && !name.startsWith("@")),
    ["raftq"],
  );
  assert.equal(Object.keys(JSON.parse(readFileSync(join(project, "package-lock.json"))).packages).length, 2);
});

test("run_quick_start_prints_the_result_and_exits", async () => {
  const source = codeBlock("Quick start", "ts");
  assert.ok(source.trimEnd().split("\n").length <= 30);
  writeFileSync(join(project, "quickstart.mts"), source);
  assert.equal(await run("node quickstart.mts"), codeBlock("Quick start", "text"));
});

test("run_testing_example_passes", async () => {
  writeFileSync(
    join(project, "example.mts"),
    `${codeBlock("TypeScript inline", "ts", TESTING_PAGE)}console.log("done");`,
  );
  assert.equal(await run("node example.mts"), "done\n");
});

test("compile_application_checks_payloads_and_results", async () => {
  writeFileSync(join(project, "readme.mts"), codeBlock("Quick start", "ts"));
  assert.equal(await run(`${TSC} types.mts readme.mts`), "");
  assert.equal(await run(`${TSC_5} --module nodenext types.mts readme.mts`), "");
});

test("compile_with_the_old_module_resolution_finds_every_entry_point", async () => {
  writeFileSync(join(project, "old.ts"), 'export { Raftq } from "raftq"; export { TestRaftq } from "raftq/testing";');
  assert.equal(await run(`${TSC_5} --module commonjs --skipLibCheck old.ts`), "");
});

test("run_real_node_example_passes", async () => {
  writeFileSync(join(project, "real-node.mts"), `${codeBlock("TypeScript", "ts", TESTING_PAGE)}console.log("done");`);
  assert.match(await run("node real-node.mts"), /done\n$/);
});

test("require_without_es_module_support_runs_jobs", async () => {
  assert.equal(await run("node --no-require-module application.cjs"), "done\n");
});

for (const [format, extension] of Object.entries({ esm: "mjs", cjs: "cjs" })) {
  test(`bundle_as_one_${format}_file_runs_jobs_without_node_modules`, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), "raftq-bundle-"));
    t.after(() => rmSync(directory, { recursive: true }));
    const bundle = join(directory, `bundle.${extension}`);
    const options = `--bundle --minify --platform=node --format=${format} --log-level=error`;
    await run(`esbuild application.${extension} ${options} --outfile="${bundle}"`);
    assert.equal(await run(`cd "${directory}" && node "${bundle}"`), "done\n");
  });
}

test("mix_two_copies_shares_definitions_errors_and_jobs", async () => {
  assert.equal(await run("node copies.mjs"), "done\n");
});

test("run_under_jest_passes_with_real_and_fake_timers", async () => {
  const report = await run("jest --json --testTimeout 120000 --cacheDirectory jest-cache /jest.test.cjs");
  assert.equal(JSON.parse(report).numPassedTests, 7);
});

test("suspend_with_strict_unhandled_rejections_keeps_the_process_alive", async () => {
  const program = `const library = require("raftq");
    require("./suspension.cjs")(new library.Raftq(), library).then((result) => console.log(result.join()));`;
  writeFileSync(join(project, "strict.cjs"), program);
  assert.equal(await run("node --unhandled-rejections=strict strict.cjs"), "reminder,chained,slow\n");
});

test("run_under_vitest_passes_with_fake_timers", async () => {
  await run(
    "vitest run --globals --testTimeout 120000 --reporter default --reporter json --outputFile report.json vitest.test.mjs",
  );
  assert.equal(JSON.parse(readFileSync(join(project, "report.json"))).numPassedTests, 3);
});

test("generate_types_with_the_documented_command_accepts_the_simplest_calls", async () => {
  const command = codeBlock("Types for the HTTP API", "sh", INTEGRATIONS_PAGE);
  const [server] = cluster.environments[WORKER].RAFTQ_SERVER.split(",");
  await run(
    command.replace("npx ", 'NODE_EXTRA_CA_CERTS="$RAFTQ_CA" ').replace("http://127.0.0.1:7401", `https://${server}`),
  );
  writeFileSync(join(project, "http.mts"), codeBlock("Types for the HTTP API", "ts", INTEGRATIONS_PAGE));
  assert.equal(await run(`${TSC} --skipLibCheck http.mts`), "");
});
