/** Builds the package into dist/, or with the argument `driver`, the conformance driver into build/driver.js. */

import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { posix } from "node:path";
import { buildSync } from "esbuild";

const TSC = "node_modules/@typescript/native/bin/tsc";

if (process.argv[2] === "driver") buildDriver();
else buildPackage();

function buildDriver() {
  for (const directory of ["src", "conformance"]) emitModules(directory, `build/driver/${directory}`);
  writeFileSync("build/driver/src/worker/thread-source.js", `export const THREAD_SOURCE = ${bundleThread()};\n`);
  // The suite starts hundreds of drivers, and one file loads faster than many.
  const bundle = { bundle: true, platform: "node", format: "esm", outfile: "build/driver.js" };
  buildSync({ entryPoints: ["build/driver/conformance/driver.js"], ...bundle });
}

function buildPackage() {
  rmSync("dist", { recursive: true, force: true });
  emitModules("src", "dist");
  // `npm run typecheck` checks the types.
  execFileSync(process.execPath, [TSC, "--noCheck", "--project", "tsconfig.commonjs.json"], {
    stdio: ["ignore", 2, 2],
  });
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

/**
 * Writes one ES module for each source file. The declarations come with the CommonJS build, so this needs no slow `tsc`.
 *
 * @param {string} directory
 * @param {string} outdir
 */
function emitModules(directory, outdir) {
  const files = readdirSync(directory, { recursive: true }).filter((file) => /(?<!\.d)\.ts$/.test(file));
  const entryPoints = files.map((file) => `${directory}/${file}`);
  buildSync({ entryPoints, outbase: directory, outdir, platform: "node", target: "node26" });
}

/** @returns {string} The script of the lease thread, as a string literal. */
function bundleThread() {
  const settings = { bundle: true, platform: "node", format: "cjs", target: "node26", write: false };
  return JSON.stringify(buildSync({ entryPoints: ["src/worker/thread.ts"], ...settings }).outputFiles[0].text);
}
