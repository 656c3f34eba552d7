/** The errors with which a handler chooses its job's outcome, and the error with which the worker aborts a handler. */

import { brand } from "../brand.js";
import { checkOptionNames, checkRange } from "../validate.js";
import { StepFailedError } from "../workflow/errors.js";
import { truncate } from "./text.js";

/** Ten years, which is the server's limit. */
const MAX_DELAY_MS = 316_224_000_000;

const MAX_REASON_BYTES = 200;
/** Subclasses can have their own `reason` or `data`, and the error can come from another copy of this package. */
const FAILURE_FIELDS = Symbol.for("raftq.failureFields");

const ABORT_MESSAGES = {
  abandoned: "the workflow gave up on the step",
  canceled: "the job was canceled",
  lost: "the job's lease was lost, so another worker might run the job",
  shutdown: "the worker is shutting down",
  timeout: "the job exceeded its time limit",
};

/** `abandoned` concerns only the signal of a step that has lost a race. */
export type AbortCause = keyof typeof ABORT_MESSAGES;

export interface PermanentErrorOptions extends ErrorOptions {
  /** A short identifier, which becomes the reason of the failed step or job. Defaults to `error`. */
  reason?: string | undefined;
  /** A JSON value of up to 64 KiB, which a workflow receives in the `StepFailedError`. */
  data?: unknown;
}

/** Fails the job without using its remaining retries. */
export class PermanentError extends Error {
  static {
    brand(this, "PermanentError");
  }

  override name = "PermanentError";

  constructor(message?: string, options?: PermanentErrorOptions) {
    super(message, options);
    const { reason, data } = options ?? {};
    Object.defineProperty(this, FAILURE_FIELDS, { value: { reason, data } });
  }
}

/** Fails the attempt, and replaces the job's backoff with `delayMs` for the next retry. */
export class RetryError extends Error {
  static {
    brand(this, "RetryError");
  }

  override name = "RetryError";
  readonly delayMs: number;

  constructor(message: string, options: { delayMs: number; cause?: unknown }) {
    super(message, options);
    this.delayMs = checkDelay(options.delayMs);
  }
}

export interface SnoozeOptions {
  /**
   * Also delays this limit group of the job on all workers, for example after an HTTP 429. `true` delays all of the job's
   * limit groups. If the cluster cannot delay the group, only the job is snoozed.
   */
  limit?: string | boolean | undefined;
}

/** Runs the job again after `delayMs`. A snooze is not a failure and uses no retry. */
export class Snooze extends Error {
  static {
    brand(this, "Snooze");
  }

  override name = "Snooze";
  readonly delayMs: number;
  readonly limit: string | boolean;

  constructor(delayMs: number, options: SnoozeOptions = {}) {
    super(`the job was snoozed for ${delayMs} ms`);
    checkOptionNames(options, ["limit"]);
    this.limit = options.limit ?? false;
    this.delayMs = checkDelay(delayMs);
  }
}

/** The `reason` of an aborted `job.signal`. */
export class JobAbortedError extends Error {
  static {
    brand(this, "JobAbortedError");
  }

  /** Libraries recognize an abort by this name. */
  override name = "AbortError";

  constructor(
    override readonly cause: AbortCause,
    message: string = ABORT_MESSAGES[cause],
  ) {
    super(message);
  }
}

export class StepTimeoutError extends Error {
  override name = "TimeoutError";

  constructor(step: string, limitMs: number) {
    super(`step "${step}" exceeded its time limit of ${limitMs} ms`);
  }
}

/** Code that returns after a shutdown or a time limit might have caught the abort, and skipped the rest of its work. */
export function invalidatesResult(abort: JobAbortedError | undefined): boolean {
  return abort?.cause === "shutdown" || abort?.cause === "timeout";
}

/** Returns the reason with which a thrown value fails its step or attempt. */
export function reasonOf(thrown: unknown): string {
  if (thrown instanceof StepTimeoutError) return "time";
  if (thrown instanceof StepFailedError) return "step_failed";
  const { reason } = failureFieldsOf(thrown);
  return typeof reason === "string" && reason !== "" ? truncate(reason, MAX_REASON_BYTES) : "error";
}

export function failureFieldsOf(thrown: unknown): Pick<PermanentErrorOptions, "reason" | "data"> {
  return (thrown instanceof PermanentError && (Reflect.get(thrown, FAILURE_FIELDS) as PermanentErrorOptions)) || {};
}

/** A negative delay counts as zero, because delays are often computed from a time that can be in the past. */
export function checkDelay(delayMs: number, field = "delayMs"): number {
  return Math.ceil(checkRange(field, Math.max(0, delayMs), 0, MAX_DELAY_MS));
}
