/**
 * Records submissions, and hands them to the real worker code.
 *
 * A job here is queued, runs once and ends. Whatever would need another decision of a node is refused instead of
 * simulated, so that no test passes with a result that a node would not give.
 */

import { RaftqError } from "../errors.js";
import { copyJson, decodeJson, encodeJson, isRecord } from "../json.js";
import { pause } from "../signals.js";
import { monotonicNow } from "../timers.js";
import type { Call, Transport } from "../transport/call.js";
import type { Grant, WireJob } from "../wire.js";

const POLL_MS = 2;
/** Renewals share the handler's thread, so a breakpoint must not cost the lease. */
const LEASE_MS = 86_400_000;
/** A payload and a result of this size certainly fit in one job. */
const MAX_VALUE_BYTES = 512 * 1024;
/** A node treats some of the other reasons specially. */
const PLAIN_REASONS = ["error", "invalid_result"];

type Check = (value: unknown) => boolean;

const isName: Check = (value) => typeof value === "string" && /^\w[\w./-]{0,199}$/.test(value);
const isLabel: Check = (value) => typeof value === "string" && /^\w[ -~]{0,199}$/.test(value);
const fits = (value: unknown, maxBytes: number): boolean => Buffer.byteLength(encodeJson(value, "value")) <= maxBytes;
const isBetween = (value: unknown, min: number, max: number): boolean =>
  typeof value === "number" && value >= min && value <= max;
const isCount = (value: unknown, max: number): boolean => Number.isInteger(value) && isBetween(value, 0, max);

/** The fields that have no effect on a job that runs once and in time, with the values that a node certainly accepts. */
const FIELD_CHECKS: Record<string, Check> = {
  kind: (value) => isLabel(value) && value !== "exec" && value !== "sleep",
  queue: isName,
  name: isLabel,
  args: (value) => fits(value, MAX_VALUE_BYTES),
  meta: (value) => fits(value, 16 * 1024),
  retries: (value) => isCount(value, 100_000),
  backoff: (value) => isRecord(value) && Object.values(value).every((ms) => isCount(ms, LEASE_MS)),
  on_failure_job: (value) =>
    isRecord(value) && Object.entries(value).every(([field, member]) => FIELD_CHECKS[field]?.(member)),
  timeout_s: (value) => isBetween(value, 0.001, 86_400),
  grace_s: (value) => isBetween(value, 0, 86_400),
};

interface Spec extends Partial<Pick<WireJob, "queue" | "name" | "meta">> {
  kind: string;
  args: unknown;
  retries?: number;
  on_failure_job?: Spec;
  timeout_s?: number;
}

interface Claim {
  worker: { id: string };
  queues: string[];
  kinds: string[];
  max: number;
}

interface LeaseItem extends Partial<Record<"outcome" | "cause" | "fail_reason" | "error" | "summary", string>> {
  job: number;
  do: string;
  progress?: unknown;
  result?: unknown;
  retryable?: boolean;
  continue_as?: unknown;
  remove?: boolean;
}

interface InlineJob {
  id: number;
  spec: Spec;
  submittedAt: number;
  status: keyof typeof STATES;
  timesOutAt: number;
  progress?: unknown;
  finish?: LeaseItem;
}

const STATES = { queued: "waiting", running: "running", success: "succeeded", buried: "failed" } as const;

export class InlineTransport implements Transport {
  readonly hasConnected = true;
  readonly #jobs: InlineJob[] = [];
  readonly #keys = new Set<string>();
  /** The latest claim of each worker. */
  readonly #claims = new Map<string, Claim>();
  /** Set once a handler has needed a node. It might catch that error, so no job's outcome is valid from then on. */
  #refusal: RaftqError | undefined;

  async send(call: Call, _deadline: number, signal?: AbortSignal): Promise<unknown> {
    // Callers repeat a long poll that has found nothing.
    if (call.settings.waitMs) await pause(POLL_MS, signal);
    signal?.throwIfAborted();
    return copyJson(this.#route(call, decodeJson(call.settings.body ?? "null")));
  }

  close(): void {}

  listJobs(): WireJob[] {
    if (this.#refusal) throw this.#refusal;
    return copyJson(this.#jobs.map(toWireJob));
  }

  async untilIdle(workerIds: string[], signal: AbortSignal): Promise<void> {
    const isIdle = (claim: Claim | undefined): boolean => claim !== undefined && this.#findReady(claim).length === 0;
    for (const id of workerIds) this.#claims.delete(id);
    while (!signal.aborted) {
      if (this.#refusal) throw this.#refusal;
      if (!this.#hasRunningJob && workerIds.every((id) => isIdle(this.#claims.get(id)))) return;
      await pause(POLL_MS, signal);
    }
  }

  refuse(action: string): RaftqError {
    const error = unsupportedError(action);
    if (this.#hasRunningJob) this.#refusal ??= error;
    return error;
  }

  get #hasRunningJob(): boolean {
    return this.#jobs.some((job) => job.status === "running");
  }

  #route({ method, path, key }: Call, body: unknown): unknown {
    const awaitedIds = /^\/v1\/jobs\?ids=([\d,]+)/.exec(path)?.[1];
    if (awaitedIds) return { jobs: this.#findEnded(awaitedIds.split(",").map(Number)) };
    if (path === "/v1/jobs" && method === "POST") return { results: this.#submit(body as { jobs: Spec[] }, key) };
    if (path === "/v1/claim") return { jobs: this.#claim(body as Claim) };
    if (path === "/v1/leases") return { results: (body as { items: LeaseItem[] }).items.map((it) => this.#apply(it)) };
    if (path.startsWith("/v1/workers/")) return { version: 0, stops: [] };
    throw this.refuse(`send ${method} ${path.split("?", 1).join()}`);
  }

  #submit({ jobs, once }: { jobs: Spec[]; once?: boolean }, key: string | undefined): object[] {
    if (once) throw this.refuse("use the option once");
    if (key !== undefined && this.#keys.has(key)) throw this.refuse("repeat an idempotency key");
    for (const [field, value] of jobs.flatMap((spec) => Object.entries(spec))) {
      if (!FIELD_CHECKS[field]?.(value)) throw this.refuse(`submit a job with this value of '${field}'`);
    }

    if (key !== undefined) this.#keys.add(key);
    return jobs.map((spec) => {
      const id = this.#jobs.length + 1;
      this.#jobs.push({ id, spec, submittedAt: Date.now(), status: "queued", timesOutAt: Infinity });
      return { ok: true, id, existed: false, outcome: "created" };
    });
  }

  #findEnded(ids: number[]): object[] {
    if (this.#refusal) throw this.#refusal;
    return ids.flatMap((id): object[] => {
      const job = this.#jobs[id - 1];
      if (!job) return [{ id, missing: true }];
      if (!job.finish) return [];
      const { result = null, error = null, summary = null } = job.finish;
      return [{ ...toWireJob(job), outcome: { result, error, summary } }];
    });
  }

  #findReady({ queues, kinds }: Claim): InlineJob[] {
    const isServed = ({ queue = "default", kind }: Spec): boolean => queues.includes(queue) && kinds.includes(kind);
    return this.#refusal ? [] : this.#jobs.filter((job) => job.status === "queued" && isServed(job.spec));
  }

  #claim(claim: Claim): Grant[] {
    this.#claims.set(claim.worker.id, claim);
    const jobs = this.#findReady(claim).slice(0, claim.max);
    for (const job of jobs) {
      job.status = "running";
      job.timesOutAt = monotonicNow() + (job.spec.timeout_s ?? Infinity) * 1_000;
    }
    return jobs.map(toGrant);
  }

  #apply(item: LeaseItem): object {
    const job = this.#jobs[item.job - 1];
    const obstacle = job && findObstacle(job, item);
    if (obstacle) this.refuse(`run job ${job.id} (${job.spec.kind}), which ${obstacle},`);
    if (!job || obstacle) return { ok: false, error: { code: "stale_lease", message: "the job needs a node" } };

    if ("progress" in item) job.progress = item.progress;
    if (item.do === "release") job.status = "queued";
    if (item.do === "finish") {
      job.status = item.outcome === "success" ? "success" : "buried";
      job.finish = item;
    }
    return { ok: true };
  }
}

function unsupportedError(action: string): RaftqError {
  const hint = 'test against a real node, with startNode from "raftq/testing"';
  return new RaftqError("unsupported", `cannot ${action} in the inline mode; ${hint}`);
}

function findObstacle({ spec, timesOutAt }: InlineJob, item: LeaseItem): string | undefined {
  if (monotonicNow() >= timesOutAt) return "has exceeded its time limit";
  if (item.do === "record" || item.do === "suspend" || item.continue_as) return "is a workflow";
  if (item.do === "release" && item.cause !== "unstarted") return `was ${item.cause}`;
  if (item.remove) return "is removed on success";
  if (!fits(item.result, MAX_VALUE_BYTES)) return "has a large result";
  if (item.outcome !== "failure") return undefined;
  if (item.retryable && spec.retries) return `has failed with retries left (${item.summary})`;
  if (spec.on_failure_job) return `has failed and has an onFailureJob (${item.summary})`;
  return PLAIN_REASONS.includes(item.fail_reason ?? "") ? undefined : `has failed with the reason ${item.fail_reason}`;
}

function toGrant({ id, spec, submittedAt }: InlineJob): Grant {
  const { kind, args, queue = "default", name = null, meta = null, retries = 0, timeout_s } = spec;
  // In its last attempt, a worker announces the first step, which can then be refused before its code runs.
  const attempt = { checkpoint: null, failures: 0, retries, scheduled_at: submittedAt, last_attempt: true };
  const op = { kind, args, attempts: 1, ...(timeout_s && { timeout_ms: timeout_s * 1_000 }) };
  return { job: { id, queue, name, meta, ...attempt }, op, lease: id, lease_ms: LEASE_MS, started: true, replay: {} };
}

function toWireJob({ id, spec, status, progress, finish }: InlineJob): WireJob {
  const { kind, args, queue = "default", name = null, meta = null } = spec;
  const history = [{ error: finish?.error ?? null, summary: finish?.summary ?? null }];
  const outcome = { fail_reason: finish?.fail_reason ?? null, ops: [{ kind, args, result: finish?.result, history }] };
  const stage = { status, state: STATES[status], attempts: status === "queued" ? 0 : 1, progress };
  return { id, queue, kind, name, meta, title: "", version: 0, ...stage, ...outcome };
}
