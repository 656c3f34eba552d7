// Short descriptions of jobs and their failures.

import { plain } from "./api.js";
import { command, h } from "./dom.js";
import { jobHref } from "./routes.js";

/** @type {Record<string, string>} */
const FAIL_REASONS = {
  not_found: "program not found",
  not_executable: "file is not executable",
  time: "time limit exceeded",
  ram: "out of memory",
  lost_contact: "worker lost",
  signal: "killed by a signal",
  killed: "canceled while running",
  cwd_missing: "directory not found",
  start_failed: "failed to start",
  resources_impossible: "no worker has enough resources",
  dependency: "a dependency failed",
  preceding_op: "the previous step failed",
  buried: "stopped by its worker",
};

/**
 * Returns the cause of a failure, such as "exit code 3" or "out of memory".
 * @param {Failure} failure
 */
export function failureCause({ exit_code: exitCode, fail_reason: reason, signal }) {
  if (reason === "signal" && signal) return `killed by signal ${signal}`;
  if (!reason || reason === "exit_nonzero") return exitCode === null ? "failed" : `exit code ${exitCode}`;
  return Object.hasOwn(FAIL_REASONS, reason) ? FAIL_REASONS[reason] : reason.replaceAll("_", " ");
}

/**
 * Returns the last line of a failure's error output, unless the line is only the worker's description of a signal.
 * @param {Failure & { ops?: Op[] }} failure
 */
export function errorLine({ error_line: line, fail_reason: reason, ops = [] }) {
  const isFromWorker = ops.some((op) => op.history.some((attempt) => attempt.error === line));
  return !line || (reason === "signal" && isFromWorker) ? "" : line.trim();
}

/** @param {Failure} failure */
export function failureSummary(failure) {
  return [failureCause(failure), errorLine(failure)].filter(Boolean).join(" · ");
}

/** @param {Job} job */
export function jobName(job) {
  return job.name ? plain(job.name) : `job ${job.id}`;
}

/** @param {Job} job */
export function jobLink(job) {
  return h("a", { href: jobHref(job.id) }, jobName(job));
}

/** @param {Op[]} ops */
export function commandLine(ops) {
  return ops.length > 1 ? `${ops.length} steps: ${ops.map(command).join("; ")}` : command(ops[0]);
}
