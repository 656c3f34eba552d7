/** The response fields of the HTTP API that the client reads. */

import { RaftqError } from "./errors.js";

export type JobStatus =
  "queued" | "delayed" | "blocked" | "buried" | "reserved" | "running" | "canceling" | "success" | "error" | "canceled";

export interface WireError {
  code: string;
  message: string;
  details?: Record<string, unknown>;
}

export type ItemResult<Fields> = ({ ok: true } & Fields) | { ok: false; error: WireError };
export type SubmitOutcome = "created" | "existing" | "retried" | "replaced";

export interface LimitDifference {
  name: string;
  requested: string;
  actual: string | null;
}

export interface Submitted {
  id: number;
  existed: boolean;
  /** Older nodes omit this field. */
  outcome?: SubmitOutcome;
  limit_differences?: LimitDifference[];
}

export type SubmitResult = ItemResult<Submitted>;
export type LeaseResult = ItemResult<{ cancel?: string; lease_ms?: number }>;

export interface Grant {
  job: {
    id: number;
    queue: string;
    name: string | null;
    meta: Record<string, unknown> | null;
    checkpoint: unknown;
    tenant?: string | undefined;
    failures?: number;
    retries?: number;
    scheduled_at?: number;
  };
  op: { kind: string; args?: unknown; attempts: number };
  lease: number;
  lease_ms: number;
}

export interface WireOp {
  kind: string;
  args?: unknown;
  result?: unknown;
  lease?: number | null;
  history: { error: string | null }[];
}

export interface WireJob {
  id: number;
  queue: string;
  kind: string;
  name: string | null;
  status: JobStatus;
  version: number;
  attempts: number;
  fail_reason: string | null;
  meta: Record<string, unknown> | null;
  progress: unknown;
  ops: WireOp[];
}

export interface WireGroup {
  name: string;
  total: number;
  counts: Record<"waiting" | "running" | "succeeded" | "failed" | "on_hold" | "canceled", number>;
  progress: number;
  eta_ms: number | null;
  started_at: number | null;
  last_finished_at: number | null;
  outcome: "success" | "error" | "canceled" | null;
  settled: boolean;
}

export interface WireLogLine {
  serial: number;
  at: number;
  text: string;
}

export interface WireSchedule {
  name: string;
  cron?: string;
  time_zone?: string;
  every_ms?: number;
  paused: boolean;
  next_at: number | null;
  last_job: number | null;
}

export function errorFromWire({ code, message, details }: WireError): RaftqError {
  return new RaftqError(code, message, { details });
}
