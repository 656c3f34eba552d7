/** The errors that the client throws. The errors that handlers throw are in `worker/outcomes.ts`. */

import { brand } from "./brand.js";
import type { JobState, JobStatus } from "./wire.js";

/** A code from the HTTP API, or a code that the client adds. Later servers can add codes. */
export type ErrorCode =
  | "aborted"
  | "busy"
  | "canceling"
  | "closed"
  | "conflict"
  | "contact_lost"
  | "contact_restored"
  | "diverged"
  | "drained"
  | "finished"
  | "forbidden"
  | "handler_stuck"
  | "internal"
  | "invalid"
  | "job_failed"
  | "no_leader"
  | "no_outbox"
  | "no_space"
  | "not_cancelable"
  | "not_final"
  | "not_found"
  | "outcome_unknown"
  | "queue_full"
  | "result_deleted"
  | "result_discarded"
  | "step_failed"
  | "timeout"
  | "too_large"
  | "unauthorized"
  | "unexpected_response"
  | "unreachable"
  | "unsupported"
  | "wait_timeout"
  | (string & {});

export interface RaftqErrorOptions {
  details?: Record<string, unknown> | undefined;
  cause?: unknown;
}

/** The base class of all client errors. Branch on `code`, because messages can change. */
export class RaftqError extends Error {
  static {
    brand(this, "RaftqError");
  }

  override name = "RaftqError";
  readonly code: ErrorCode;
  /** Machine-readable context, such as the `field` that was invalid. */
  readonly details: Record<string, unknown>;

  constructor(code: ErrorCode, message: string, options: RaftqErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.details = options.details ?? {};
  }
}

/** A write might or might not have been applied. After any other `RaftqError`, the write was not applied. */
export class OutcomeUnknownError extends RaftqError {
  static {
    brand(this, "OutcomeUnknownError");
  }

  override name = "OutcomeUnknownError";

  /** `doubt` is the error of the try that might have been applied. The error of a later try could say that it was not. */
  constructor(
    readonly idempotencyKey: string,
    cause: Error,
    doubt: Error = cause,
  ) {
    super(
      "outcome_unknown",
      `cannot confirm that the write was applied: ${doubt.message}; check its effect before you repeat the call`,
      { details: { key: idempotencyKey }, cause },
    );
  }
}

/** The state of a record that has only a status. */
export const USUAL_STATES: Record<JobStatus, JobState> = {
  queued: "waiting",
  blocked: "waiting",
  delayed: "scheduled",
  reserved: "running",
  running: "running",
  canceling: "running",
  success: "succeeded",
  buried: "failed",
  error: "failed",
  canceled: "canceled",
};

export interface JobFailure {
  jobId: number;
  /** `waiting` means that the job cannot run, because a job that it needs has failed or is on hold. */
  state?: JobState | null | undefined;
  status: "blocked" | "buried" | "canceled" | "error";
  /** The job's `fail_reason`, such as `error` or `lost_contact`. */
  reason: string | null;
  /** The error text of the last attempt, usually a stack trace. */
  error: string | null;
  /** One line with the type and message of the error. */
  summary?: string | null | undefined;
}

/** The awaited job failed, was canceled, was put on hold, or needs such a job. */
export class JobFailedError extends RaftqError implements JobFailure {
  static {
    brand(this, "JobFailedError");
  }

  override name = "JobFailedError";
  readonly jobId: number;
  readonly state: JobState;
  readonly status: JobFailure["status"];
  readonly reason: string | null;
  readonly error: string | null;
  readonly summary: string | null;

  constructor({ jobId, state: reported, status, reason, error, summary = null }: JobFailure) {
    const state = reported ?? USUAL_STATES[status];
    const line = summary ?? error?.split("\n", 1)[0] ?? reason;
    super("job_failed", `job ${jobId} did not succeed (${state.replace("_", " ")})${line ? `: ${line}` : ""}`, {
      details: { status, reason, error },
    });
    this.jobId = jobId;
    this.state = state;
    this.status = status;
    this.reason = reason;
    this.error = error;
    this.summary = summary;
  }
}

export function hasCode(error: unknown, ...codes: ErrorCode[]): error is RaftqError {
  return error instanceof RaftqError && codes.includes(error.code);
}

/** Also recognizes the errors of Node.js under Jest, whose sandbox has its own `Error` class. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Error.isError(value);
}

export function messageOf(error: unknown): string {
  return isError(error) ? error.message : String(error);
}

export function closedError(): RaftqError {
  return new RaftqError("closed", "cannot use the client: it is closed; create a new client");
}
