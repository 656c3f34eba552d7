/** Runs the TypeScript examples in docs/clients/testing.md. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { promisify } from "node:util";
import { transform } from "esbuild";

const PAGE = readFileSync(new URL("../../../docs/clients/testing.md", import.meta.url), "utf8");

for (const heading of ["## TypeScript", "### TypeScript fake"]) {
  test(`run_example_of_${heading.replace(/^#+ /, "").replace(" ", "_")}_passes`, async () => {
    const [, source] = PAGE.split(`\n${heading}\n`)[1].match(/```ts\n([^]*?)```/);
    const { code } = await transform(`${source}console.log("done");`, { loader: "ts" });
    // The package imports itself by name from its own directory.
    const options = { cwd: new URL("..", import.meta.url), timeout: 300_000 };
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", code], options);
    assert.equal(stdout, "done\n");
  });
}
