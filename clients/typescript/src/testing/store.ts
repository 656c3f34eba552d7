/** The job lifecycle of a cluster, in memory and on a simulated clock. */

import { RaftqError } from "../errors.js";
import { invalid } from "../validate.js";
import type { Grant, JobStatus, WireJob, WireLogLine } from "../wire.js";

const NAMED_PRIORITIES: Record<string, number> = { "very-high": -20, high: -10, normal: 0, low: 10, "very-low": 20 };
const FINAL_STATUSES: JobStatus[] = ["success", "error", "canceled"];
const ACTIVE_STATUSES: JobStatus[] = ["reserved", "running", "canceling"];
const QUEUE_NAME = /^(?!-)[\w+/;.$()-]{1,200}$/;
/** The longest lease, so that a paused debugger does not cost a lease. */
const LEASE_MS = 86_400_000;

export interface Spec {
  kind: string;
  args: unknown;
  queue?: string;
  name?: string;
  priority?: number | string;
  retries?: number;
  backoff?: { base_ms?: number; cap_ms?: number };
  delay_ms?: number;
  run_at_ms?: number;
  unique?: string;
  unique_until?: string;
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
  attempts: number;
  failures: number;
  lease?: number;
  result?: unknown;
  failReason?: string | undefined;
  error?: string | undefined;
  progress?: unknown;
  checkpoint?: unknown;
  log: WireLogLine[];
}

export interface Claim {
  worker: { id: string };
  queues: string[];
  kinds: string[];
  max: number;
  start?: boolean;
}

export interface LeaseItem {
  job: number;
  lease: number;
  do: "start" | "touch" | "finish" | "release";
  outcome?: "success" | "failure";
  result?: unknown;
  remove?: boolean;
  fail_reason?: string;
  error?: string;
  retryable?: boolean;
  delay_ms?: number;
  progress?: unknown;
  checkpoint?: unknown;
  log?: { text: string }[];
}

export class JobStore {
  readonly jobs = new Map<number, StoredJob>();
  /** Milliseconds of simulated time. */
  #clock = 0;
  #nextId = 1;
  #nextLease = 1;

  get(id: number): StoredJob {
    const job = this.jobs.get(id);
    if (!job) throw new RaftqError("not_found", `cannot find job ${id}`, { details: { id } });
    return job;
  }

  /** `earlier` holds the preceding jobs of the batch, with `undefined` for each rejected job. */
  submit(spec: Spec, earlier: (StoredJob | undefined)[], { once = false } = {}): { job: StoredJob; existed: boolean } {
    const queue = spec.queue ?? "default";
    if (!QUEUE_NAME.test(queue)) throw invalid("queue", "expected A-Z a-z 0-9 - + / ; . $ _ ( ), with no leading -");
    const holder = spec.unique === undefined ? undefined : this.#where((job) => holdsKey(job, spec.unique, once))[0];
    if (holder) return { job: holder, existed: true };

    const delayMs = spec.run_at_ms === undefined ? (spec.delay_ms ?? 0) : spec.run_at_ms - this.#wallClock();
    const dependencies = (spec.depends ?? []).flatMap(([target, statuses]) => this.#resolve(target, statuses, earlier));
    const job: StoredJob = {
      id: this.#nextId++,
      spec,
      queue,
      status: "blocked",
      version: 1,
      readyAt: this.#clock + delayMs,
      dependencies,
      attempts: 0,
      failures: 0,
      log: [],
    };
    this.jobs.set(job.id, job);
    this.#updateWaiting(job);
    return { job, existed: false };
  }

  claim({ queues, kinds, max, start }: Claim): Grant[] {
    const ready = this.#where(
      (job) => job.status === "queued" && queues.includes(job.queue) && kinds.includes(job.spec.kind),
    );
    const grants: Grant[] = [];
    for (const job of ready.sort((a, b) => priorityOf(a) - priorityOf(b))) {
      if (grants.length === max) break;
      if (!this.#fitsLimits(job)) continue;
      job.lease = this.#nextLease++;
      if (start) job.attempts += 1;
      this.#setStatus(job, start ? "running" : "reserved");
      const { name = null, meta = null, kind, args } = job.spec;
      grants.push({
        job: { id: job.id, queue: job.queue, name, meta, checkpoint: job.checkpoint },
        op: { kind, args, attempts: job.attempts },
        lease: job.lease,
        lease_ms: LEASE_MS,
      });
    }
    return grants;
  }

  applyLeaseItem(item: LeaseItem): { cancel: string } {
    const job = this.get(item.job);
    if (job.lease !== item.lease || !isActive(job))
      throw new RaftqError("stale_lease", `cannot update job ${job.id}: its lease has ended`);
    if (item.do === "touch") this.#touch(job, item);
    else if (item.do !== "start") this.#endLease(job, item);
    else if (job.status === "reserved") {
      job.attempts += 1;
      this.#setStatus(job, "running");
    }
    return { cancel: job.status === "canceling" ? "kill" : "none" };
  }

  cancel(job: StoredJob, { kill }: { kill: boolean }): void {
    if (job.status === "canceled") return;
    if (isFinal(job)) throw new RaftqError("finished", `cannot cancel job ${job.id}: it has finished`);
    if (isActive(job) && !kill)
      throw new RaftqError("not_cancelable", `cannot cancel job ${job.id}: it is running; set kill`);
    this.#setStatus(job, isActive(job) ? "canceling" : "canceled");
    this.advance(0);
  }

  retry(job: StoredJob): void {
    if (job.status === "success") throw new RaftqError("finished", `cannot retry job ${job.id}: it has succeeded`);
    if (isActive(job)) return;
    job.failures = 0;
    this.#requeue(job, 0);
  }

  /** Moves the clock, and updates every waiting job. Dependencies point to lower IDs, so one pass is enough. */
  advance(ms: number): void {
    this.#clock += ms;
    for (const job of this.jobs.values())
      if (job.status === "blocked" || job.status === "delayed") this.#updateWaiting(job);
  }

  #wallClock(): number {
    return Date.now() + this.#clock;
  }

  #where(predicate: (job: StoredJob) => boolean): StoredJob[] {
    return [...this.jobs.values()].filter(predicate);
  }

  #resolve(
    target: number | string,
    statuses: JobStatus[],
    earlier: (StoredJob | undefined)[],
  ): StoredJob["dependencies"] {
    if (typeof target === "string") {
      const members = this.#where(
        (job) => !isFinal(job) && (job.spec.groups ?? []).some((group) => target === `group:${group}`),
      );
      return members.map((job) => ({ job, statuses: statuses.length > 0 ? statuses : FINAL_STATUSES }));
    }
    const job = target < 0 ? earlier.at(target) : this.jobs.get(target);
    if (!job) throw invalid("depends", `cannot find job ${target}`);
    return [{ job, statuses: statuses.length > 0 ? statuses : ["success", "error"] }];
  }

  #fitsLimits(job: StoredJob): boolean {
    return (job.spec.limits ?? []).every((limit) => {
      const [name, max] = parseLimit(limit);
      const members = this.#where(
        (other) => isActive(other) && (other.spec.limits ?? []).some((entry) => parseLimit(entry)[0] === name),
      );
      return members.length < max;
    });
  }

  #touch(job: StoredJob, { progress, checkpoint, log = [] }: LeaseItem): void {
    job.progress = progress ?? job.progress;
    job.checkpoint = checkpoint ?? job.checkpoint;
    for (const { text } of log) job.log.push({ serial: job.log.length + 1, at: this.#wallClock(), text });
    // Unlike a real node, the store announces progress, so that `watch` needs no timer.
    if (progress !== undefined) job.version += 1;
  }

  #endLease(job: StoredJob, item: LeaseItem): void {
    if (job.status === "canceling") {
      this.#setStatus(job, "canceled");
    } else if (item.do === "release") {
      this.#requeue(job, item.delay_ms ?? 0);
    } else {
      job.result = item.result;
      job.failReason = item.fail_reason;
      job.error = item.error;
      if (item.outcome === "success") this.#setStatus(job, "success");
      else this.#fail(job, item);
      if (item.remove) this.jobs.delete(job.id);
    }
    this.advance(0);
  }

  #fail(job: StoredJob, item: LeaseItem): void {
    const { retries = 0, backoff: { base_ms = 30_000, cap_ms = 1_800_000 } = {} } = job.spec;
    job.failures += 1;
    if (item.retryable === false || job.failures > retries) this.#setStatus(job, "buried");
    else this.#requeue(job, item.delay_ms ?? Math.min(base_ms * 2 ** (job.failures - 1), cap_ms));
  }

  #requeue(job: StoredJob, delayMs: number): void {
    job.readyAt = this.#clock + delayMs;
    this.#updateWaiting(job);
  }

  #updateWaiting(job: StoredJob): void {
    const unmet = job.dependencies.filter((dependency) => !isMet(dependency));
    const failed = unmet.find((dependency) => isFinal(dependency.job));
    if (failed) {
      job.failReason = "dependency";
      this.#setStatus(job, failed.job.status === "canceled" ? "canceled" : "error");
    } else if (unmet.length > 0) this.#setStatus(job, "blocked");
    else this.#setStatus(job, job.readyAt > this.#clock ? "delayed" : "queued");
  }

  #setStatus(job: StoredJob, status: JobStatus): void {
    if (job.status !== status) job.version += 1;
    job.status = status;
  }
}

export function isActive(job: StoredJob): boolean {
  return ACTIVE_STATUSES.includes(job.status);
}

export function toWireJob(job: StoredJob): WireJob {
  const { id, queue, status, version, attempts, progress, result, spec } = job;
  const { kind, args, name = null, meta = null } = spec;
  const ops = [{ kind, args, result, history: [{ error: job.error ?? null }] }];
  return { id, queue, kind, name, status, version, attempts, fail_reason: job.failReason ?? null, meta, progress, ops };
}

function isFinal(job: StoredJob): boolean {
  return FINAL_STATUSES.includes(job.status);
}

/** A job that accepts only failures also runs after its dependency is buried. */
function isMet({ job, statuses }: StoredJob["dependencies"][number]): boolean {
  return (
    statuses.includes(job.status) ||
    (job.status === "buried" && statuses.includes("error") && !statuses.includes("success"))
  );
}

function holdsKey(job: StoredJob, key: string | undefined, once: boolean): boolean {
  if (job.spec.unique !== key) return false;
  if (isFinal(job)) return once && job.status === "success";
  return job.spec.unique_until !== "start" || !isActive(job);
}

function priorityOf({ spec: { priority = 0 } }: StoredJob): number {
  return typeof priority === "number" ? priority : (NAMED_PRIORITIES[priority] ?? 0);
}

function parseLimit(limit: string): [name: string, max: number] {
  const [, name, max] = /^(.*):(\d+)$/.exec(limit) ?? [];
  return name === undefined ? [limit, Infinity] : [name, Number(max)];
}
