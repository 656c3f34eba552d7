/** The errors with which a step rejects. */

import { brand } from "../brand.js";
import { isError, RaftqError } from "../errors.js";
import type { JobOutcome } from "../results.js";

/** Bounds the work for an error whose causes form a cycle. */
const MAX_CAUSE_DEPTH = 10;
const MAX_NAMED_STEPS = 10;

/** What each step's code threw. A `cause` is no alternative, because a handler would miss it in a replay. */
const originalErrors = new WeakMap<StepFailedError, unknown>();

interface StepFailure {
  timedOut?: boolean;
  error?: string | null | undefined;
  errorType?: string | null | undefined;
  reason?: string | null | undefined;
  data?: unknown;
  children?: readonly JobOutcome[];
}

/** A step has failed permanently. Every replay throws the same error. If uncaught, the job fails without a retry. */
export class StepFailedError extends RaftqError {
  static {
    brand(this, "StepFailedError");
  }

  override name = "StepFailedError";
  /** Whether a wait for a signal timed out. */
  readonly timedOut: boolean;
  /** The one-line summary of the error, unless the step timed out or its children failed. */
  readonly error: string | null;
  /** The class name of the error that the step's code threw. */
  readonly errorType: string | null;
  /** Such as `error`, `time`, `lost_contact`, `abandoned`, or the reason of a `PermanentError`. */
  readonly reason: string | null;
  /** The data of a `PermanentError`, or `{ code }` for another error that has a code. */
  readonly data: unknown;
  /** The outcome of every child job, in input order. */
  readonly children: readonly JobOutcome[];

  constructor(
    readonly step: string,
    failure: StepFailure = {},
  ) {
    super("step_failed", `step "${step}" ${summarize(failure)}`, { details: { step } });
    this.timedOut = failure.timedOut ?? false;
    this.error = failure.error ?? null;
    this.errorType = failure.errorType ?? null;
    this.reason = failure.reason ?? null;
    this.data = failure.data ?? null;
    this.children = failure.children ?? [];
  }
}

/** A wait for a signal has timed out, or a step has exceeded a time limit. */
export class StepTimedOutError extends StepFailedError {
  static {
    brand(this, "StepTimedOutError");
  }
}

/** Unwinds a handler whose run is over. Catching this error changes nothing. A suspension or continuation has no `cause`. */
export class RunEndedError extends Error {
  static {
    brand(this, "RunEndedError");
  }

  override name = "RunEndedError";

  constructor(cause?: unknown) {
    super("this run of the job has ended, so it cannot continue with its steps", cause === undefined ? {} : { cause });
  }
}

/** The subclass inherits its `name`, because handlers can recognize a failed step by it. */
export function createStepError(step: string, failure: StepFailure, thrown: unknown): StepFailedError {
  const type = failure.timedOut || failure.reason === "time" ? StepTimedOutError : StepFailedError;
  const error = new type(step, failure);
  originalErrors.set(error, thrown);
  return error;
}

/** For a failed step that this worker ran, returns what its code threw. Returns any other error unchanged. */
export function originalErrorOf(error: unknown): unknown {
  return error instanceof StepFailedError ? (originalErrors.get(error) ?? error) : error;
}

/** Whether `thrown` has this type, explicitly wraps such an error, or is a group of only such errors. */
export function isCausedBy(type: new (step: string) => Error, thrown: unknown, depth = 0): boolean {
  if (!isError(thrown) || depth === MAX_CAUSE_DEPTH) return false;
  return thrown instanceof type || causesOf(thrown).every((inner) => isCausedBy(type, inner, depth + 1));
}

function causesOf(thrown: Error): unknown[] {
  // `using` throws a `SuppressedError` if both its block and the disposal fail.
  if ("suppressed" in thrown && "error" in thrown) return [thrown.error, thrown.suppressed];
  const { cause, errors } = thrown as Partial<AggregateError>;
  return Array.isArray(errors) && errors.length > 0 ? errors : [cause];
}

export function abandonedError(name: string): StepFailedError {
  return new StepFailedError(name, { error: "the workflow gave up on this step", reason: "abandoned" });
}

export function listSteps(names: readonly string[]): string {
  const listed = names
    .slice(0, MAX_NAMED_STEPS)
    .map((name) => `"${name}"`)
    .join(", ");
  return names.length > MAX_NAMED_STEPS ? `${listed} and ${names.length - MAX_NAMED_STEPS} more` : listed;
}

function summarize({ timedOut, error, children = [] }: StepFailure): string {
  if (timedOut) return "timed out";
  const failed = children.filter(({ status }) => status !== "success");
  if (!failed[0]) return `failed: ${firstLine(error ?? "unknown error")}`;
  const reason = firstLine(failed[0].summary ?? failed[0].error ?? failed[0].failReason ?? failed[0].status);
  return `failed: ${failed.length} of ${children.length} children did not succeed; job ${failed[0].id}: ${reason}`;
}

function firstLine(text: string): string {
  return text.split("\n", 1)[0] ?? "";
}
