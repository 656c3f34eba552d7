#!/usr/bin/env node
// @ts-check
// The command `raftq` of the npm package raftq-server. It runs the binary from the package for this platform.

"use strict";

const { spawn } = require("node:child_process");
const { constants } = require("node:os");
const { isatty } = require("node:tty");

/** @type {NodeJS.Signals[]} */
const FORWARDED_SIGNALS = ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM"];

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

/**
 * @param {string} binary
 * @param {string[]} args
 */
function runAsChild(binary, args) {
  const child = spawn(binary, args, { stdio: "inherit" });
  const hasTerminal = [0, 1, 2].some((descriptor) => isatty(descriptor));
  for (const signal of FORWARDED_SIGNALS) {
    process.on(signal, () => {
      // Ctrl-C reaches the child directly, and raftq takes a second one as a request to stop immediately.
      if (signal !== "SIGINT" || !hasTerminal) child.kill(signal);
    });
  }
  child.on("error", (error) => fail(`cannot run ${binary}: ${error.message}`));
  child.on("exit", (code, signal) => process.exit(signal ? 128 + constants.signals[signal] : code));
}

runAsChild(findBinary(), process.argv.slice(2));
