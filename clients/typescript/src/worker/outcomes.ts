/** The errors with which a handler chooses its job's outcome, and the error with which the worker aborts a handler. */

import { brand } from "../brand.js";
import { checkOptionNames, checkRange } from "../validate.js";

/** Ten years, which is the server's limit. */
const MAX_DELAY_MS = 316_224_000_000;

const ABORT_MESSAGES = {
  canceled: "the job was canceled",
  lost: "the job's lease was lost, so another worker might run the job",
  shutdown: "the worker is shutting down",
  timeout: "the job exceeded its time limit",
};

export type AbortCause = keyof typeof ABORT_MESSAGES;

/** Fails the job without using its remaining retries. */
export class PermanentError extends Error {
  static {
    brand(this, "PermanentError");
  }

  override name = "PermanentError";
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

  constructor(override readonly cause: AbortCause) {
    super(ABORT_MESSAGES[cause]);
  }
}

/** A negative delay counts as zero, because delays are often computed from a time that can be in the past. */
export function checkDelay(delayMs: number, field = "delayMs"): number {
  return Math.ceil(checkRange(field, Math.max(0, delayMs), 0, MAX_DELAY_MS));
}
