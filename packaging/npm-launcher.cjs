#!/usr/bin/env node
// @ts-check
// The command `raftq` of the npm package raftq-server. It replaces itself with the binary from the package for this platform.

"use strict";

/** @returns {string} */
function findBinary() {
  const name = `raftq-server-${process.platform}-${process.arch}`;
  try {
    return require.resolve(`${name}/bin/raftq`);
  } catch {
    return fail(
      `cannot find the package ${name}: raftq-server needs Linux with glibc on x64 or arm64, and its optional dependencies`,
    );
  }
}

/**
 * @param {string} message
 * @returns {never}
 */
function fail(message) {
  console.error(`raftq: ${message}`);
  process.exit(1);
}

const binary = findBinary();
try {
  process.execve(binary, [binary, ...process.argv.slice(2)]);
} catch (error) {
  fail(`cannot run ${binary}: ${/** @type {Error} */ (error).message}`);
}
