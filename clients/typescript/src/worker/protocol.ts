/**
 * The messages between a worker's two halves.
 *
 * The session runs handlers on the application's thread. The lease keeper makes all network calls on its own thread,
 * so that a handler that blocks the event loop does not delay renewals. Each `postMessage` carries an array of
 * messages, and `slot` identifies one claim of one job.
 */

import type { MessagePort } from "node:worker_threads";
import type { ConnectionConfig } from "../transport/config.js";
import type { Grant, WireError, WireReceipt, WireStepPage } from "../wire.js";

export interface KeeperSettings {
  workerId: string;
  queues: string[];
  kinds: string[];
  concurrency: number;
  leaseMs: number | undefined;
  removeOnSuccess: boolean;
  timeoutMs: number;
  contactTimeoutMs: number;
  exitWhenStuckMs: number;
  /** The memory of the `Handoff`. */
  handoff: SharedArrayBuffer;
}

export interface ThreadData {
  config: ConnectionConfig;
  /** The members that the client has learned so far. */
  members: readonly string[];
  cluster: string | undefined;
  settings: KeeperSettings;
  port: MessagePort;
}

/** Why the cluster wants a running job to stop. */
export type StopCause = "canceled" | "timeout";

export type ReleaseCause = "unstarted" | "snoozed" | "interrupted";

export interface FailureOutcome {
  type: "failure";
  reason: string;
  error: string;
  /** Defaults to the cluster's choice. */
  summary?: string;
  retryable: boolean;
  /** Whether the handler itself ended with this error, so that a final run has no step to fail. */
  raisedByHandler?: boolean;
  /** Whether the handler has passed on a step's error, which starts the undos. */
  stepFailed?: boolean;
  undos?: string[];
  delayMs?: number;
  failedSteps?: string[];
  receipt?: WireReceipt | undefined;
}

/** The steps of a `record` or `suspend` call. */
export interface StepCall {
  stepsJson: string;
  /** Further fields of the call, without braces. */
  fieldsJson?: string;
  receipt?: WireReceipt | undefined;
}

export interface Divergence {
  steps: string[];
  message: string;
}

export type Outcome =
  /** An undo run has no result. */
  | { type: "success"; resultJson?: string; receipt?: WireReceipt | undefined }
  | { type: "continuation"; specJson: string; receipt?: WireReceipt | undefined }
  | FailureOutcome
  | ({ type: "suspension"; resume?: boolean; diverged?: Divergence } & StepCall)
  | { type: "release"; cause: ReleaseCause; delayMs?: number; limit?: string | boolean };

export type SessionMessage =
  | { type: "progress" | "checkpoint"; slot: number; json: string }
  | { type: "log"; slot: number; text: string }
  /** `json` is a line of the log that holds a value. */
  | { type: "emit"; slot: number; json: string }
  | { type: "restart_time_limit"; slot: number }
  /** A waiting workflow has lent its slot, or wants one back. */
  | { type: "lending"; slot: number; isLent: boolean }
  /** The session sends no further steps of this job until it has received `recorded`. */
  | { type: "record"; slot: number; call: StepCall }
  | { type: "outcome"; slot: number; outcome: Outcome }
  /** Requeue the job that this slot has suspended. */
  | { type: "resume"; slot: number; job: number; lease: number }
  /** The event loop has turned since the latest `ping`. */
  | { type: "pong" }
  /** Stop claiming jobs. */
  | { type: "stop" }
  /** Send the pending outcomes and exit. The handlers in `abandoned` are still running. */
  | { type: "close"; abandoned: number[] };

/** What the session needs to describe an attempt. */
export interface AttemptData {
  slot: number;
  grant: Grant;
  attempt: number;
}

export interface RecordResult {
  error?: WireError;
  /** The first page of the changes to the history. */
  steps?: WireStepPage | undefined;
  failures?: number | undefined;
}

export interface RunMessage extends AttemptData {
  type: "run";
  /** The job can start only if the `Handoff` accepts this ticket. */
  ticket: number;
}

export type KeeperMessage =
  | RunMessage
  | { type: "abort"; slot: number; cause: StopCause | "lost" }
  /** A workflow has to stop at its next step. */
  | { type: "recall"; slot: number }
  | { type: "recorded"; slot: number; result: RecordResult }
  /** The handler has outlasted its time limit and then its lease, so the cluster fails the attempt. */
  | { type: "overdue"; slot: number }
  /** The cluster has rejected the handler's outcome, and the keeper reports this failure instead. */
  | ({ type: "failed"; failure: FailureOutcome; cause: WireError } & AttemptData)
  | { type: "ping" }
  /** Stuck handlers have left no slot for `exitWhenStuckMs`, so the process has to end. */
  | { type: "exit" }
  /** The cluster has accepted the first claim. */
  | { type: "ready" }
  | { type: "members"; members: readonly string[]; cluster: string | undefined }
  /** The response to `stop`: no further job has to run. */
  | { type: "stopped" }
  /** The worker continues after a warning, and stops after a fatal error. */
  | { type: "warning" | "fatal"; error: WireError };
