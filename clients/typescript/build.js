/** Builds the package into dist/, or with the argument `driver`, the conformance driver into build/driver/. */

import { execFileSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { posix } from "node:path";
import { buildSync } from "esbuild";

const TSC = createRequire(import.meta.url).resolve("typescript/bin/tsc");

if (process.argv[2] === "driver") buildDriver();
else buildPackage();

function buildDriver() {
  compile("--outDir build/driver");
  writeFileSync("build/driver/src/worker/thread-source.js", `export const THREAD_SOURCE = ${bundleThread()};\n`);
}

function buildPackage() {
  rmSync("dist", { recursive: true, force: true });
  compile("--project tsconfig.build.json");
  compile("--project tsconfig.commonjs.json");
  writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');

  const thread = bundleThread();
  writeFileSync("dist/worker/thread-source.js", `export const THREAD_SOURCE = ${thread};\n`);
  writeFileSync("dist/cjs/worker/thread-source.js", `exports.THREAD_SOURCE = ${thread};\n`);

  // TypeScript treats two declarations of a class with private fields as different types, so both builds share one.
  for (const entry of Object.values(JSON.parse(readFileSync("package.json", "utf8")).exports)) {
    if (!entry.import) continue;
    const target = posix.relative(posix.dirname(entry.import.types), entry.require.default);
    writeFileSync(entry.import.types, `export * from "./${target}";\n`);
  }
}

/** @param {string} options */
function compile(options) {
  // `npm run typecheck` checks the types.
  execFileSync(process.execPath, [TSC, "--noCheck", ...options.split(" ")], { stdio: ["ignore", 2, 2] });
}

/** @returns {string} The script of the lease thread, as a string literal. */
function bundleThread() {
  const settings = { bundle: true, platform: "node", format: "cjs", target: "node20", write: false };
  return JSON.stringify(buildSync({ entryPoints: ["src/worker/thread.ts"], ...settings }).outputFiles[0].text);
}
