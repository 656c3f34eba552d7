export { type BatchOptions, Raftq, type SubmitOptions, type WriteOptions } from "./client.js";
export {
  type ConflictPolicy,
  defineJob,
  defineJobWith,
  type Dependency,
  type FinalStatus,
  type JobDefinition,
  type JobOptions,
  type JobReference,
  type JobRequest,
  type PayloadSchema,
} from "./definition.js";
export type { Declarations, DeployChange, DeployOptions, QueueSettings } from "./deploy.js";
export { type ErrorCode, JobFailedError, OutcomeUnknownError, RaftqError } from "./errors.js";
export type { Group, GroupInfo } from "./group.js";
export type {
  CancelOptions,
  DeleteOptions,
  Job,
  JobInfo,
  LogLine,
  ResultOptions,
  RetryOptions,
  SignalOptions,
  SignalRecipient,
  StreamEvent,
  StreamOptions,
} from "./job.js";
export type { JobSelection, ListOptions } from "./listing.js";
export type { Database, OutboxJob } from "./outbox.js";
export type { RequestOptions } from "./request.js";
export type { JobOutcome } from "./results.js";
export type { ScheduleInfo, ScheduleOptions, Schedules, ScheduleTiming } from "./schedules.js";
export type { JobDraft, Submission, SubmitMiddleware } from "./submit/draft.js";
export type { CallOptions, ClientOptions } from "./transport/options.js";
export type { UniqueSignalOptions } from "./unique-signal.js";
export type { JobState, JobStatus, SubmitOutcome } from "./wire.js";
export type {
  ActiveJob,
  Handler,
  RaceResult,
  StepOptions,
  UndoOptions,
  WaitForOptions,
  WorkerMiddleware,
} from "./worker/handler.js";
export {
  type AbortCause,
  JobAbortedError,
  PermanentError,
  type PermanentErrorOptions,
  RetryError,
  Snooze,
  type SnoozeOptions,
} from "./worker/outcomes.js";
export type { Worker, WorkerOptions } from "./worker/worker.js";
export { RunEndedError, StepFailedError, StepTimedOutError } from "./workflow/errors.js";
