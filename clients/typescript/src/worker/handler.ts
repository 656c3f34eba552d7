/** The types that handlers and worker middleware see. */

import type { JobRequest } from "../definition.js";
import type { JobOutcome } from "../results.js";
import type { Duration } from "../times.js";

type ResultOf<Request> = Request extends JobRequest<infer Result> ? Result : never;

type ResultsOf<Requests> = { -readonly [Index in keyof Requests]: ResultOf<Requests[Index]> };

export interface UndoOptions<Result = unknown> {
  /**
   * Runs after a cancellation or an uncaught step failure, if this step has started. It can run more than once. The
   * result is undefined unless the step has succeeded, and the step might then have had no effect. If only some children
   * of `all` have succeeded, the result is an array with undefined for the others.
   */
  undo?: ((result: Result | undefined) => unknown) | undefined;
}

export interface WaitForOptions {
  /** How long to wait before the step throws `StepTimedOutError`. There is no limit by default. */
  timeoutMs?: number | undefined;
  /** The signal to wait for. Defaults to the step's name. */
  signalName?: string | undefined;
}

export interface StepOptions<Result = unknown> extends UndoOptions<Result> {
  /** How long each try of the step can run. Its signal then aborts, and the try fails with the reason `time`. */
  timeLimitMs?: number | undefined;
  /** Replaces the job's retries during this step. A crash also uses one, so 0 runs the step at most once. */
  retries?: number | undefined;
}

/** The key of the step that had the first outcome, and its result. */
export type RaceResult<Steps> = { [Key in keyof Steps]: { winner: Key; value: Awaited<Steps[Key]> } }[keyof Steps];

/** One attempt of a job. */
export interface ActiveJob<Payload = unknown> {
  readonly id: number;
  readonly kind: string;
  readonly queue: string;
  readonly name: string | null;
  /** Middleware sees the payload before the schema has checked it, and can replace the payload. */
  payload: Payload;
  readonly meta: Record<string, unknown>;
  /** Starts at 1, and also increases after a snooze, a suspension or a shutdown. */
  readonly attempt: number;
  /** The retries used since the last recorded step. If this equals `retries`, a failure is final. */
  readonly failures: number;
  /** The retry limit. */
  readonly retries: number;
  /** When the job was meant to start: its schedule's occurrence, its start time or its submission. */
  readonly scheduledAt: Date;
  readonly tenant: string | null;
  /** Increases with every claim, so that an external system can use the number as a fencing token. */
  readonly lease: number;
  /** The last value that an earlier attempt passed to `saveCheckpoint`, or `null`. */
  readonly checkpoint: unknown;
  /**
   * Aborts with a `JobAbortedError` after a cancellation, at the time limit, after a lost lease, or at a shutdown. If you
   * read this property inside a step, the signal also aborts at the step's time limit, and when the step loses a race.
   */
  readonly signal: AbortSignal;
  /** Whether an earlier run has executed this code. `log`, `progress` and `emit` then do nothing. */
  readonly isReplaying: boolean;

  /** Like `signal.throwIfAborted()`, but also works while the event loop is blocked. */
  readonly throwIfAborted: () => void;
  /** Publishes a JSON value of up to 4 KiB. Frequent calls are cheap, because only the latest value is sent. */
  readonly progress: (value: unknown) => void;
  /** Appends a line to the job's log. The arguments are formatted as in `console.log`. */
  readonly log: (...values: unknown[]) => void;
  /** Sends a JSON value of up to 64 KiB to the readers of the job's `stream`. */
  readonly emit: (value: unknown) => void;
  /** Saves a JSON value of up to 256 KiB for the next attempt, in the background. */
  readonly saveCheckpoint: (value: unknown) => void;

  /** Runs `action`, unless an earlier run has stored this step's outcome. Returns the result as decoded from JSON. */
  readonly step: <Result>(
    name: string,
    action: () => Result | PromiseLike<Result>,
    options?: StepOptions<NoInfer<Result>>,
  ) => Promise<Result>;
  /** Submits child jobs once, and suspends this job until all have ended. Returns their results in input order. */
  readonly all: <const Requests extends readonly JobRequest[]>(
    name: string,
    requests: Requests,
    options?: UndoOptions<NoInfer<Partial<ResultsOf<Requests>>>>,
  ) => Promise<ResultsOf<Requests>>;
  /** Like `all`, for one child job. */
  readonly child: <Result>(
    name: string,
    request: JobRequest<Result>,
    options?: UndoOptions<NoInfer<Result>>,
  ) => Promise<Result>;
  /** Suspends this job until `ms` after the step was first reached. */
  readonly sleep: (name: string, ms: Duration) => Promise<void>;
  /** Suspends this job until it receives a signal, and returns the signal's value. */
  readonly waitFor: <Value = unknown>(name: string, options?: WaitForOptions) => Promise<Value>;
  /** Selects new code. False for a workflow that has already passed this point, and the same in every replay. */
  readonly changed: (name: string) => Promise<boolean>;
  /** Returns the first of these steps to end, or throws its failure. The other steps are abandoned, and never run again. */
  readonly race: <Steps extends Record<string, Promise<unknown>>>(steps: Steps) => Promise<RaceResult<Steps>>;
  /**
   * Ends this job, and transfers its options, unique key, unread signals and callers to a new job without steps. The
   * promise rejects with `RunEndedError`, which unwinds the handler.
   */
  readonly continueAs: (request: JobRequest) => Promise<never>;
  /** Reads the outcomes of the jobs and groups in `dependsOn`. Throws `result_deleted` if a group is incomplete. */
  readonly inputs: <Result = unknown>() => Promise<JobOutcome<Result>[]>;
}

export type Handler<Payload, Result> = (payload: Payload, job: ActiveJob<Payload>) => Result | Promise<Result>;

export interface FailureFacts {
  /** The attempt's `fail_reason`, such as `error`, `time` or `invalid_result`. */
  readonly reason: string;
  /** Whether the error is permanent, or the job has no retry left. */
  readonly isFinal: boolean;
}

/** Receives what a step, a handler or its middleware threw, or else why the attempt failed. */
export type FailureListener = (error: unknown, job: ActiveJob, facts: FailureFacts) => unknown;

/** Wraps each handler. The value that the middleware returns becomes the job's result. */
export type WorkerMiddleware = (job: ActiveJob, next: () => Promise<unknown>) => Promise<unknown>;
