/** What a workflow run needs from its attempt. */

import type { JobRequest } from "../definition.js";
import type { Grant } from "../wire.js";
import type { AttemptSession } from "../worker/attempt.js";
import type { JobAbortedError } from "../worker/outcomes.js";
import type { Outcome } from "../worker/protocol.js";
import type { EmittedValues } from "./emitted.js";
import type { ReplayReader } from "./follower.js";
import type { OutsideWork } from "./outside-work.js";
import type { HandlerScope } from "./unwinding.js";

export interface WorkflowHost {
  readonly grant: Grant;
  /** When the grant arrived, in `monotonicNow()` time. */
  readonly grantedAt: number;
  readonly pendingWorkTimeoutMs: number;
  /** How long to wait for work outside steps, if an earlier run was suspended although it had such work. */
  readonly patienceMs: number | undefined;
  readonly work: OutsideWork;
  readonly scope: HandlerScope;
  readonly session: AttemptSession;
  /** The attempt's number in the session's slots. */
  readonly slot: number;
  readonly readReplay: ReplayReader;
  readonly emitted: EmittedValues;
  /** The retries that the job has used. */
  failures(): number;
  /** Whether the handler has submitted a job or sent a signal outside steps. */
  hasSubmitted(): boolean;
  abortReason(): JobAbortedError | undefined;
  /** Whether a graceful stop of the worker or of this run has begun. */
  isStopping(): boolean;
  /** Whether the cluster wants the run to stop at its next step, to cancel the job. */
  isRecalled(): boolean;
  encodeJobs(requests: readonly JobRequest[]): Promise<string[]>;
  restartTimeLimit(): void;
  timesOutAt(): number;
  /** Undoes this run's suspension, and makes the job's next run on this worker patient. */
  resumePatiently(patienceMs: number): void;
  /** Appends a line to the job's log, even during a replay. */
  log(text: string): void;
  /** Stops waiting for the handler. */
  abandonHandler(): void;
}

/** Why a run ended before its handler did. On its own, `cause` is treated as an error from the handler. */
export interface Interruption {
  cause?: unknown;
  /** Whether `cause` has ended a branch that outlived the handler. */
  isUncaught?: boolean;
  outcome?: Outcome;
  /** The spec of the job that takes over. */
  continuation?: Promise<string>;
}
