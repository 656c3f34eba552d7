// Short descriptions of jobs and their failures.

import { plain } from "./api.js";
import { h } from "./dom.js";
import { jobHref } from "./routes.js";

const COMMAND_KINDS = ["exec", "exec_to_files", "exec_as", "sleep"];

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
  expired: "start deadline missed",
  dependency: "a dependency failed",
  preceding_op: "the previous op failed",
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
 * Returns the line that summarizes a failure, unless the line is only the worker's description of a signal.
 * Only the attempts reveal that, so a job without `ops` never has a line for a signal.
 * @param {Failure & { ops?: Op[] }} failure
 */
export function errorLine({ error_line: line, fail_reason: reason, ops }) {
  const isFromWorker = ops?.some((op) => op.history.some((attempt) => attempt.error === line)) ?? true;
  return !line || (reason === "signal" && isFromWorker) ? "" : line.trim();
}

/** @param {Failure} failure */
export function failureSummary(failure) {
  const [cause, line] = [failureCause(failure), errorLine(failure)];
  // The message of an exception usually starts with its type, which is also the cause.
  return line.startsWith(cause) ? line : [cause, line].filter(Boolean).join(" · ");
}

/** @param {Job} job */
export function jobName(job) {
  return job.name ? plain(job.name) : `job ${job.id}`;
}

/** @param {Job} job */
export function jobLink(job) {
  return h("a", { href: jobHref(job.id) }, jobName(job));
}

/**
 * Returns whether raftq's own workers run this kind of op, as opposed to an application.
 * @param {string} kind
 */
export function isCommand(kind) {
  return COMMAND_KINDS.includes(kind);
}

/**
 * Returns a text such as "GPUs 0, 1", or an empty string.
 * @param {string[] | null | undefined} ids
 */
export function describeGpus(ids) {
  return ids?.length ? `${ids.length > 1 ? "GPUs" : "GPU"} ${ids.join(", ")}` : "";
}
