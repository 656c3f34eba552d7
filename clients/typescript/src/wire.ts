/** Narrows the generated schemas to the fields that the client requests and reads. */

import { RaftqError } from "./errors.js";
import type * as Schema from "./schemas.js";

/** Fields that a schema leaves optional, but that the response to the client's request always has. */
type Present<Fields, Key extends keyof Fields> = Required<Pick<Fields, Key>>;

export type JobStatus = Schema.Status;
export type JobState = Schema.JobState;
export type SubmitOutcome = NonNullable<Schema.SubmitResult["outcome"]>;

export type WireError = Pick<Schema.ErrorBody, "code" | "message"> & Partial<Pick<Schema.ErrorBody, "details">>;
export type ItemResult<Fields> = ({ ok: true } & Fields) | { ok: false; error: WireError };

export type Submitted = Present<Schema.SubmitResult, "id" | "existed"> & Pick<Schema.SubmitResult, "outcome">;
export type SubmitResult = ItemResult<Submitted>;
export type LeaseResult = ItemResult<
  Pick<Schema.LeaseResult, "cancel" | "stop" | "lease_ms" | "failures"> & { steps?: WireStepPage }
>;

export interface Grant extends Present<Schema.Grant, "lease" | "lease_ms" | "replay">, Pick<Schema.Grant, "started"> {
  job: Present<Schema.GrantedJob, "id" | "queue" | "name" | "checkpoint" | "failures" | "retries" | "scheduled_at"> &
    Pick<Schema.GrantedJob, "tenant" | "grace_ms" | "last_attempt" | "final_run"> &
    Present<Schema.Job, "meta"> & { steps?: WireStepPage };
  op: Pick<Schema.GrantedOp, "kind" | "args" | "attempts" | "timeout_ms">;
}

/** The response to a claim, alone or within a request with lease calls. */
export interface ClaimResponse {
  jobs?: Grant[];
  waited_ms?: number;
}

export interface StopList {
  version: number | bigint;
  stops: Pick<Schema.Stop, "lease" | "stop">[];
}

type JobField =
  "id" | "queue" | "kind" | "name" | "status" | "version" | "attempts" | "fail_reason" | "meta" | "progress";

export type ContinuationLinks = Pick<Schema.Job, "continued_as" | "latest_continuation">;

export interface WireJob
  extends Present<Schema.Job, JobField | "state" | "title">, Pick<Schema.Job, "index" | "params">, ContinuationLinks {
  ops: (Pick<Schema.JobOp, "kind" | "args" | "result"> & {
    history: (Pick<Schema.Attempt, "error"> & Nullable<Pick<Schema.Attempt, "summary">>)[];
  })[];
}

/** A job that has finished, has failed or is on hold, with the fields that describe its outcome. */
export interface SettledJob extends Pick<WireJob, "id" | "state" | "fail_reason">, ContinuationLinks {
  outcome: { result: unknown; error: string | null; summary: string | null };
  status: Extract<JobStatus, "success" | "error" | "canceled" | "buried">;
}

/** The client treats a null field like an absent field. */
type Nullable<Fields> = { [Key in keyof Fields]?: Fields[Key] | null };

export type WireReplay = NonNullable<Schema.Grant["replay"]>;
export type WireReceipt = NonNullable<Schema.LeaseItem["receipt"]>;
export type StepType = Schema.Step["type"];
export type WireStep = Present<Schema.Step, "name" | "type" | "status"> &
  Nullable<Omit<Schema.Step, "name" | "type" | "status">>;
export type WireResult = Present<Schema.JobResult, "id" | "status"> & Nullable<Omit<Schema.JobResult, "id" | "status">>;
export type WireChild = Omit<WireResult, "index"> & Present<Schema.StepChild, "step" | "index">;

export interface WireStepPage
  extends Present<Schema.StepPage, "next">, Pick<Schema.StepPage, "version" | "reset" | "contended"> {
  steps: WireStep[];
  children: WireChild[];
}

export interface WireResultPage extends Present<Schema.ResultPage, "deleted" | "next"> {
  results: WireResult[];
}

export interface WireSignalResult {
  state: JobState;
  stream_after: number;
}

export type WireLogLine = Pick<Schema.LogLine, "serial" | "at" | "text">;

export type WireSchedule = Pick<
  Schema.Schedule,
  "name" | "cron" | "time_zone" | "every_ms" | "paused" | "next_at" | "last_job"
>;

export interface WireGroup extends Schema.Group {
  outcome: Extract<JobStatus, "success" | "error" | "canceled"> | null;
}

export function errorFromWire({ code, message, details }: WireError): RaftqError {
  return new RaftqError(code, message, { details });
}
