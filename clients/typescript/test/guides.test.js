/**
 * Type-checks the TypeScript examples of the manual's first page and of the guides, and runs them in a production setup.
 *
 * A guide's code blocks extend the program of the first page: definitions go before the start of the worker, and the
 * other statements after it. The comment after each `console.log` call is the expected output.
 */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { startProductionCluster, WORKER } from "./support/production.js";

const PACKAGE = join(import.meta.dirname, "..");
const DEFINITION = /^(import |const \w+ = defineJob|worker\.handle\()/;
const STATEMENT_START = /^(?=[a-z])/m;

/** Code that continues each guide, for the behavior that the guide describes but doesn't print. */
const GUIDES = {
  "guides/retries.md": `
console.log((await invitation.info()).attempts); // 1
`,
  "guides/schedules.md": `
console.log((await raftq.schedules.get("nightly")).timeZone); // Europe/Berlin
console.log((await raftq.schedules.get("poll")).paused); // true
`,
  "guides/limits-and-fairness.md": `
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
const service = createServer((_, response) => response.writeHead(429).end()).unref();
await new Promise<void>((resolve) => service.listen(0, "127.0.0.1", resolve));
const webhook = await raftq.submit(callWebhook, "http://127.0.0.1:" + (service.address() as AddressInfo).port);
for await (const { state } of webhook.watch()) if (state !== "waiting" && state !== "running") break;
console.log((await webhook.info()).state); // scheduled
service.closeAllConnections();
`,
  "guides/batches.md": "",
  "guides/production.md": `
const handled = { filter: 'kind = "mark-failed"', state: "succeeded" } as const;
while ((await Array.fromAsync(raftq.listJobs(handled))).length === 0);
`,
  "about/migrating-from-bullmq.md": "",
  "guides/workflows.md": `
import { EventEmitter, once } from "node:events";
const payments = new Map<string, string>();
const bank = new EventEmitter();
function charge(payment: string, customer: string) { payments.set(payment, customer); }
function refund(payment: string) { bank.emit("refund", payments.get(payment)); }
const approved = await raftq.submit(order, { customer: "ann", items: ["book", "lamp"] });
await approved.sendSignal("approval", true);
const refunded = once(bank, "refund");
const rejected = await raftq.submit(order, { customer: "bob", items: ["book"] });
await rejected.sendSignal("approval", false);
console.log(await rejected.result(), (await refunded)[0] === "bob"); // refunded bob true
const undone: string[] = [];
function book(item: string) { if (item === "hotel") throw new Error("sold out"); }
function unbook(item: string) { undone.push(item); }
const journey = await raftq.submit(trip, ["flight", "hotel", "car"]);
console.log(await journey.result().catch(() => undone.join())); // hotel,flight
for (let turn = 0; turn < 100; turn++) await ann.sendSignal("deposit", { request: "bulk" + turn, amount: 1 });
for await (const event of ann.stream<{ request: string; balance: number }>()) {
  if (event.type !== "value" || event.value.request !== "bulk99") continue;
  console.log(event.value.balance); // 105
  break;
}
console.log(await (await raftq.submit(checkout, 5)).result()); // captured 5
console.log(await approved.result()); // shipped 2 parcels to ann
`,
};

/** The module that the production guide's worker imports. Its job fails, and the report then triggers the shutdown. */
const APPLICATION = `
import { defineJob, Raftq, type Worker } from "raftq";
const crash = defineJob<null, void>("crash");
await new Raftq().submit(crash, null);
export function registerHandlers(worker: Worker) {
  worker.handle(crash, () => Promise.reject(new Error("broken")));
}
export function reportError(error: unknown, details: { job: number; kind: string }) {
  console.log(details.kind, String(error));
  process.kill(process.pid, "SIGTERM");
}
`;

/** The guides that also change schedules, change a queue or wait for a group. */
const ROLES = {
  "guides/schedules.md": "work,operate",
  "guides/limits-and-fairness.md": "admin",
  "guides/batches.md": "work,submit,read",
};

let cluster;
let project;

before(async () => {
  project = mkdtempSync(join(tmpdir(), "raftq-guides-"));
  mkdirSync(join(project, "node_modules"));
  symlinkSync(PACKAGE, join(project, "node_modules/raftq"));
  symlinkSync(join(PACKAGE, "node_modules/@types"), join(project, "node_modules/@types"));
  writeFileSync(join(project, "jobs.mts"), codeBlocks("getting-started.md", "ts")[0]);
  writeFileSync(join(project, "package.json"), '{"type": "module"}');
  writeFileSync(join(project, "application.ts"), APPLICATION);
  writeFileSync(join(project, "production-worker.mts"), codeBlocks("guides/production.md", "ts")[0]);
  for (const page of Object.keys(GUIDES)) {
    writeFileSync(join(project, `${programName(page)}.mts`), guideProgram(page));
  }

  // The cluster starts while the compiler runs.
  const starting = startProductionCluster(WORKER, ...Object.values(ROLES));
  try {
    await compile(readdirSync(project).filter((name) => name.endsWith(".mts")));
  } finally {
    cluster = await starting;
  }
});
after(async () => {
  rmSync(project, { recursive: true });
  await cluster.stop();
});

function codeBlocks(page, language) {
  const text = readFileSync(join(PACKAGE, "../../docs", page), "utf8");
  return [...text.matchAll(new RegExp(`\`\`\`${language}\n([^]*?)\`\`\``, "g"))].map((match) => match[1]);
}

function programName(page) {
  return basename(page, ".md");
}

function guideProgram(page) {
  const [setup] = codeBlocks("getting-started.md", "ts")[0].split("void worker.run();");
  // The production guide begins with a complete program, which has its own test.
  const blocks = codeBlocks(page, "ts").slice(page === "guides/production.md" ? 1 : 0);
  const statements = blocks.join("").split(STATEMENT_START);
  const definitions = statements.filter((statement) => DEFINITION.test(statement));
  const calls = statements.filter((statement) => !DEFINITION.test(statement));
  return [setup, ...definitions, "void worker.run();", ...calls, GUIDES[page], "await raftq.close();"].join("\n");
}

/** Runs Node.js in the project, and returns the lines that it prints. */
async function runNode(args, env = cluster.environments[WORKER]) {
  const options = { cwd: project, env, timeout: 300_000 };
  const { stdout } = await promisify(execFile)(process.execPath, args, options).catch((error) =>
    assert.fail(`${error.message}${error.stdout}`),
  );
  return stdout.split("\n").filter(Boolean);
}

/** Fails on a type error. */
async function compile(files) {
  const options = "--strict --skipLibCheck --target esnext --module nodenext --types node".split(" ");
  await runNode([join(PACKAGE, "node_modules/@typescript/native/bin/tsc"), ...options, ...files], process.env);
}

// The programs mostly wait, and each has its own kinds of jobs.
describe("examples", { concurrency: true }, () => {
  test("run_first_page_prints_the_documented_output", async () => {
    const block = codeBlocks("getting-started.md", "console").find((text) => text.includes(" jobs.mts\n"));
    const [, output] = block.split(" jobs.mts\n");
    assert.deepEqual(await runNode(["jobs.mts"]), [output.trim()]);
  });

  test("run_production_worker_reports_a_failure_and_stops_on_sigterm", async () => {
    assert.deepEqual(await runNode(["production-worker.mjs"]), ["crash Error: broken"]);
  });

  for (const page of Object.keys(GUIDES)) {
    test(`run_${programName(page)}_prints_the_documented_output`, async () => {
      const expected = [...guideProgram(page).matchAll(/console\.log\(.*\); \/\/ (.*)/g)].map((match) => match[1]);
      assert.notDeepEqual(expected, []);
      assert.deepEqual(
        await runNode([`${programName(page)}.mjs`], cluster.environments[ROLES[page] ?? WORKER]),
        expected,
      );
    });
  }
});
