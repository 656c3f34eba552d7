/** What a workflow run needs from its attempt. */

import type { JobRequest } from "../definition.js";
import type { Grant } from "../wire.js";
import type { JobAbortedError } from "../worker/outcomes.js";
import type { StepCall } from "../worker/protocol.js";
import type { ReplayReader } from "./follower.js";
import type { HandlerObserver } from "./observer.js";

export interface WorkflowHost {
  readonly grant: Grant;
  readonly supportsSteps: boolean;
  readonly compensatesOnCancel: boolean;
  readonly pendingWorkTimeoutMs: number;
  readonly observer: HandlerObserver;
  readonly readReplay: ReplayReader;
  /** The retries that the job has used. */
  failures(): number;
  abortReason(): JobAbortedError | undefined;
  /** Whether a graceful stop of the worker has begun. */
  isStopping(): boolean;
  /** The worker's queues, separated by commas, unless the worker has a free slot. */
  contendedQueues(): string | undefined;
  encodeJobs(requests: readonly JobRequest[]): Promise<string[]>;
  /** Sends a `record` call, whose result arrives through `onRecorded`. */
  record(call: StepCall): void;
  restartTimeLimit(): void;
  /** Appends a line to the job's log, even during a replay. */
  log(text: string): void;
  /** Stops waiting for the handler. */
  abandonHandler(): void;
}
