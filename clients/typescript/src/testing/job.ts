/** A job of the in-memory cluster. */

import type { ConflictPolicy } from "../definition.js";
import type { JobState, JobStatus, WireJob, WireLogLine } from "../wire.js";
import type { StoredWorkflow } from "./workflow.js";

const FINAL_STATUSES: JobStatus[] = ["success", "error", "canceled"];
const ACTIVE_STATUSES: JobStatus[] = ["reserved", "running", "canceling"];
const WAITING_STATUSES: JobStatus[] = ["queued", "delayed", "blocked"];

export interface Spec {
  kind: string;
  args: unknown;
  queue?: string;
  name?: string;
  priority?: number | string;
  retries?: number;
  backoff?: { base_ms?: number; cap_ms?: number };
  on_failure?: "bury" | "error";
  rerun_on_loss?: boolean;
  timeout_s?: number;
  grace_s?: number;
  delay_ms?: number;
  run_at_ms?: number;
  unique?: string;
  unique_until?: string;
  on_conflict?: ConflictPolicy;
  tenant?: string;
  resources?: Record<string, number>;
  max_fails?: number;
  limits?: string[];
  groups?: string[];
  depends?: [number | string, JobStatus[]][];
  meta?: Record<string, unknown>;
}

export interface StoredJob {
  id: number;
  spec: Spec;
  queue: string;
  status: JobStatus;
  version: number;
  readyAt: number;
  dependencies: { job: StoredJob; statuses: JobStatus[] }[];
  /** The members of each awaited group at the time of the submission. An empty `outcomes` accepts any outcome. */
  awaitedGroups: { name: string; members: StoredJob[]; outcomes: JobStatus[] }[];
  scheduledAt: number;
  /** Distinguishes the two reasons for the status `buried`. */
  onHold: boolean;
  /** Whether the last lease ended with a failure, which distinguishes the two reasons for the status `delayed`. */
  hasFailedAttempt?: boolean;
  attempts: number;
  failures: number;
  lease?: number;
  /** The worker that holds or last held the lease. */
  worker?: string;
  /** When the running attempt reaches its time limit, on the simulated clock. */
  timesOutAt?: number;
  result?: unknown;
  failReason?: string | undefined;
  error?: string | undefined;
  progress?: unknown;
  checkpoint?: unknown;
  log: WireLogLine[];
  workflow?: StoredWorkflow;
  /** Set for a running job whose parent has ended. The job can finish, but cannot run again. */
  isOrphan?: boolean;
  /** Whether the job was canceled with `kill`, which also applies to its children. */
  killsChildren?: boolean;
}

export function isActive(job: StoredJob): boolean {
  return ACTIVE_STATUSES.includes(job.status);
}

export function toWireJob(job: StoredJob): WireJob {
  const { id, queue, status, version, attempts, progress, result, spec } = job;
  const { kind, args, name = null, meta = null } = spec;
  const ops = [{ kind, args, result, history: [{ error: job.error ?? null }] }];
  const fail_reason = job.failReason ?? null;
  return { id, queue, kind, name, state: stateOf(job), status, version, attempts, fail_reason, meta, progress, ops };
}

export function stateOf(job: StoredJob): JobState {
  if (job.status === "delayed") return job.hasFailedAttempt ? "retrying" : "scheduled";
  if (job.status === "buried") return job.onHold ? "on_hold" : "failed";
  if (job.status === "success") return "succeeded";
  if (job.status === "error") return "failed";
  if (job.status === "canceled") return "canceled";
  return isActive(job) ? "running" : "waiting";
}

export function isFinal(job: StoredJob): boolean {
  return FINAL_STATUSES.includes(job.status);
}

export function isWaiting(job: StoredJob): boolean {
  return WAITING_STATUSES.includes(job.status);
}

export function awaitsRetry(job: StoredJob): boolean {
  return job.status === "buried" && !job.onHold;
}
