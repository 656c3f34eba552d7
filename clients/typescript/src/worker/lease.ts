/** The state of one claimed job: which lease call is due next, and what each result means. This module does no I/O. */

import { monotonicNow } from "../timers.js";
import type { Grant, LeaseResult, WireError } from "../wire.js";
import type { KeeperSettings, Outcome } from "./protocol.js";
import { truncate } from "./text.js";

const LOST_CODES = ["stale_lease", "not_claimed", "not_found", "finished"];
const REJECTED_CODES = ["invalid", "too_large", "conflict", "aborted"];
/** Limits how often one job sends progress and log lines. */
const UPDATE_INTERVAL_MS = 250;
const RETRY_DELAY_MS = 200;
const MAX_LINES_PER_TOUCH = 200;
/** Bounds memory during an outage. The server also drops the oldest lines of a long log. */
const MAX_BUFFERED_LINES = 20_000;

type Verb = "start" | "touch" | "outcome";

/** What the keeper has to do after a lease call. */
export type LeaseEvent = { type: "renewed" | "done" | "lost" } | { type: "rejected"; error: WireError };

export class Lease {
  readonly attempt: number;
  /** The local deadline, which never comes after the cluster's deadline while a handler runs. */
  expiresAt: number;
  /** Whether the session has received the job and has not reported an outcome yet. */
  running = false;
  canceled = false;
  lost = false;
  outcome: Outcome | undefined;
  /** The call that awaits its result. A lease has at most one call in flight, which keeps its calls in order. */
  inFlight: Verb | undefined;
  /** Set after a merged request was rejected as a whole, to find the call at fault. */
  isSuspect = false;

  #started: boolean;
  #leaseMs: number;
  #renewedAt: number;
  #revalidated = false;
  #notBefore = 0;
  #progress: string | undefined;
  #checkpoint: string | undefined;
  #lines: string[] = [];
  #logSequence = 0;
  #updatedAt = -Infinity;
  /** The encoded update that the cluster has not acknowledged. A retry must repeat the same lines and `log_seq`. */
  #unconfirmedUpdate: string | undefined;

  /** `startedAt` is when a claim with `"start": true` was sent. Without that time, the job needs a `start` call. */
  constructor(
    readonly slot: number,
    readonly grant: Grant,
    private readonly settings: KeeperSettings,
    startedAt?: number,
  ) {
    this.#started = startedAt !== undefined;
    this.attempt = grant.op.attempts + (this.#started ? 0 : 1);
    this.#leaseMs = grant.lease_ms;
    this.#renewedAt = startedAt ?? monotonicNow();
    this.expiresAt = this.#renewedAt + this.#leaseMs;
  }

  get renewalIntervalMs(): number {
    return Math.min(this.#leaseMs / 3, this.settings.heartbeatMs);
  }

  get renewalDueAt(): number {
    return this.#renewedAt + this.renewalIntervalMs;
  }

  /** Whether the next call needs its own request. An older cluster rejects a whole request that delays a limit group. */
  get alone(): boolean {
    return this.isSuspect || this.#delaysLimit();
  }

  /** When to give up on the next call. A delay of a limit group leaves time for a plain snooze. */
  callDeadline(now: number): number {
    if (!this.#delaysLimit()) return this.expiresAt;
    return now + Math.min((this.expiresAt - now) / 2, this.settings.timeoutMs);
  }

  /** When the next call should be sent. */
  get dueAt(): number {
    if (this.inFlight || this.lost) return Infinity;
    if (!this.running || this.#unconfirmedUpdate !== undefined) return this.#notBefore;
    const updateDueAt = this.#lines.length > MAX_LINES_PER_TOUCH ? 0 : this.#updatedAt + UPDATE_INTERVAL_MS;
    return Math.max(this.#notBefore, Math.min(this.renewalDueAt, this.#hasUpdate() ? updateDueAt : Infinity));
  }

  /**
   * Decides whether the handler can start. If a slow response has used up most of the lease, the lease is renewed once
   * more first.
   */
  tryRun(now: number): boolean {
    if (!this.#started || this.running || this.outcome) return false;
    const remainingMs = this.expiresAt - now;
    this.running = remainingMs > (this.#revalidated ? 0 : this.#leaseMs / 3);
    if (!this.running && !this.#revalidated) {
      this.#revalidated = true;
      this.expiresAt = now + this.#leaseMs;
    }
    return this.running;
  }

  setProgress(json: string): void {
    this.#progress = json;
  }

  setCheckpoint(json: string): void {
    this.#checkpoint = json;
  }

  appendLog(text: string): void {
    if (this.#lines.length === MAX_BUFFERED_LINES) this.#lines.splice(0, MAX_LINES_PER_TOUCH);
    this.#lines.push(text);
  }

  /** Returns the next call as JSON, and marks that call as in flight. Updates always precede the outcome. */
  takeCall(now: number): string {
    const target = `"job":${this.grant.job.id},"lease":${this.grant.lease}`;
    this.#unconfirmedUpdate ??= this.#takeUpdate(now);
    if (this.outcome && this.#unconfirmedUpdate === undefined) {
      this.inFlight = "outcome";
      return `{${target},${encodeOutcome(this.outcome, this.settings)}}`;
    }
    this.inFlight = this.#started ? "touch" : "start";
    return `{${target},"do":"${this.inFlight}"${this.#unconfirmedUpdate ?? ""}}`;
  }

  /** Applies the result of the call that was first sent at `sentAt`. */
  applyResult(result: LeaseResult, sentAt: number): LeaseEvent {
    const verb = this.inFlight;
    this.inFlight = undefined;
    this.isSuspect = false;
    if (!result.ok) return this.#applyError(result.error, verb);
    if (verb === "outcome") return { type: "done" };
    this.#started = true;
    this.#unconfirmedUpdate = undefined;
    this.#leaseMs = result.lease_ms ?? this.#leaseMs;
    this.#renewedAt = sentAt;
    this.expiresAt = sentAt + this.#leaseMs;
    this.canceled ||= (result.cancel ?? "none") !== "none";
    return { type: "renewed" };
  }

  /** Schedules a retry of a call that got no result. */
  retryLater(): void {
    this.#dropLimitDelay(this.inFlight);
    this.inFlight = undefined;
    this.#notBefore = monotonicNow() + Math.min(RETRY_DELAY_MS, this.#leaseMs / 10);
  }

  #applyError(error: WireError, verb: Verb | undefined): LeaseEvent {
    if (LOST_CODES.includes(error.code)) return { type: "lost" };
    this.#dropLimitDelay(verb);
    const isRejected = REJECTED_CODES.includes(error.code);
    if (isRejected && this.#unconfirmedUpdate !== undefined) {
      // The rejected touch renewed nothing, so an empty update makes a plain touch due immediately.
      if (this.#unconfirmedUpdate === "") this.retryLater();
      this.#unconfirmedUpdate = "";
    } else if (isRejected && verb === "outcome" && this.outcome?.type === "success") {
      const text = truncate(`cannot store the result: ${error.message}`);
      this.outcome = { type: "failure", reason: "invalid_result", error: text, retryable: false };
    } else {
      this.retryLater();
    }
    return { type: "rejected", error };
  }

  #delaysLimit(): boolean {
    return this.outcome?.type === "release" && Boolean(this.outcome.limit);
  }

  #dropLimitDelay(failed: Verb | undefined): void {
    if (failed === "outcome" && this.outcome?.type === "release") this.outcome = { ...this.outcome, limit: false };
  }

  #hasUpdate(): boolean {
    return this.#progress !== undefined || this.#checkpoint !== undefined || this.#lines.length > 0;
  }

  #takeUpdate(now: number): string | undefined {
    if (!this.#hasUpdate()) return undefined;
    let fields = "";
    if (this.#progress !== undefined) fields += `,"progress":${this.#progress}`;
    if (this.#checkpoint !== undefined) fields += `,"checkpoint":${this.#checkpoint}`;
    if (this.#lines.length > 0) {
      const lines = this.#lines.splice(0, MAX_LINES_PER_TOUCH).map((text) => ({ text }));
      this.#logSequence += 1;
      fields += `,"log":${JSON.stringify(lines)},"log_seq":${this.#logSequence}`;
    }
    this.#progress = this.#checkpoint = undefined;
    this.#updatedAt = now;
    return fields;
  }
}

function encodeOutcome(outcome: Outcome, { removeOnSuccess }: KeeperSettings): string {
  if (outcome.type === "success") {
    return `"do":"finish","outcome":"success","result":${outcome.resultJson}${removeOnSuccess ? ',"remove":true' : ""}`;
  }
  const fields =
    outcome.type === "release"
      ? { do: "release", delay_limit: encodeLimitDelay(outcome) }
      : {
          do: "finish",
          outcome: "failure",
          fail_reason: outcome.reason,
          error: outcome.error,
          retryable: outcome.retryable,
        };
  return JSON.stringify({ ...fields, delay_ms: outcome.delayMs }).slice(1, -1);
}

function encodeLimitDelay({ limit, delayMs }: Extract<Outcome, { type: "release" }>): object | undefined {
  return limit ? { name: limit === true ? undefined : limit, delay_ms: delayMs } : undefined;
}
