/** The state of one claimed job: which lease call is due next, and what each result means. This module does no I/O. */

import { monotonicNow } from "../timers.js";
import type { Grant, LeaseResult, WireError, WireReceipt } from "../wire.js";
import { outcomeOfRejectedSteps } from "../workflow/rejection.js";
import { LogBuffer } from "./log-buffer.js";
import type { KeeperSettings, Outcome, RecordResult, StepCall, StopCause } from "./protocol.js";
import { truncate } from "./text.js";

const LOST_CODES = ["stale_lease", "not_claimed", "not_found", "finished"];
const REJECTED_CODES = ["invalid", "too_large", "conflict", "aborted"];
const DENIED_CODES = ["unauthorized", "forbidden", "tls_required"];
/** Limits how often one job sends progress and log lines. */
const UPDATE_INTERVAL_MS = 250;
/** Only a renewal tells the worker that a long lease has ended early, for example through an eviction. */
const MAX_RENEWAL_INTERVAL_MS = 20_000;
/** The cluster's grace period for a job without its own. */
const DEFAULT_GRACE_MS = 5_000;
/** How long a handler can outlast its grace period before it counts as stuck. */
const STUCK_AFTER_GRACE_MS = 5_000;
const RETRY_DELAY_MS = 200;
const RETRY_DELAY_AFTER_EXPIRY_MS = 2_000;

export type Verb = "start" | "touch" | "record" | "outcome";

/** What the keeper has to do after a lease call. */
export type LeaseEvent =
  | { type: "renewed" | "grace_ended" | "done" | "lost" }
  | { type: "recorded"; result: RecordResult }
  | { type: "rejected"; error: WireError };

export class Lease {
  readonly attempt: number;
  /** The local deadline, which never comes after the cluster's deadline. It limits only a running handler. */
  expiresAt: number;
  /** Whether the cluster has started the job. */
  started: boolean;
  /** Whether the job was sent to the session, which has not reported an outcome yet. */
  running = false;
  /** The job's ticket in the `Handoff`, once the job is running. */
  ticket: number | undefined;
  /** When the running job reaches its time limit, until it has. */
  timesOutAt = Infinity;
  stopCause: StopCause | undefined;
  /** When a handler that was told to stop counts as stuck, if it is still running. */
  stuckAt = Infinity;
  /** Set if a workflow has to stop at its next step. The session is told once. */
  recall: "requested" | "reported" | undefined;
  /**
   * Why the lease is no longer renewed. The cluster might still accept the outcome after the local deadline has passed
   * (`expired`) or the grace period has ended, but not after the lease was `revoked`.
   */
  end: "expired" | "grace_ended" | "revoked" | undefined;
  outcome: Outcome | undefined;
  /** The steps that the handler is waiting to have recorded. */
  stepCall: StepCall | undefined;
  readonly log = new LogBuffer();
  /** The call that awaits its result. A lease has at most one call in flight, which keeps its calls in order. */
  inFlight: Verb | undefined;
  /** Set after a merged request was rejected as a whole, to find the call at fault. */
  isSuspect = false;
  /** Whether the session was told that the handler has outlasted its time limit and its lease. */
  isOverdue = false;
  /** Whether the job is a waiting workflow whose slot a claim can fill. */
  isLent = false;

  #leaseMs: number;
  #renewedAt: number;
  #revalidated = false;
  /** Whether a result has told the job to stop, which starts the grace period. */
  #stopConfirmed = false;
  #touchNeeded = false;
  #previousVerb: Verb | undefined;
  #notBefore = 0;
  #progress: string | undefined;
  #checkpoint: string | undefined;
  #logSequence = 0;
  #linesAtStepCall = 0;
  #updatedAt = -Infinity;
  /** The encoded update that the cluster has not acknowledged. A retry must repeat the same lines and `log_seq`. */
  #unconfirmedUpdate: string | undefined;

  constructor(
    readonly slot: number,
    readonly grant: Grant,
    private readonly settings: KeeperSettings,
    grantedAt: number,
  ) {
    this.started = grant.started ?? false;
    this.attempt = grant.op.attempts + (this.started ? 0 : 1);
    this.#leaseMs = grant.lease_ms;
    this.#renewedAt = grantedAt;
    this.expiresAt = grantedAt + this.#leaseMs;
  }

  /** When to stop the handler because its lease has run out. */
  get lostAt(): number {
    return this.running && !this.end ? this.expiresAt : Infinity;
  }

  /** When the cluster fails the attempt of a handler that ignores its time limit. */
  get overdueAt(): number {
    if (!this.running || this.stopCause !== "timeout" || this.isOverdue) return Infinity;
    return this.end === "revoked" ? 0 : this.expiresAt;
  }

  get renewalIntervalMs(): number {
    return Math.min(this.#leaseMs / 3, MAX_RENEWAL_INTERVAL_MS);
  }

  get renewalDueAt(): number {
    return this.#renewedAt + this.renewalIntervalMs;
  }

  /** Whether the next call needs its own request. A limit delay has its own deadline, and can become a plain snooze. */
  get alone(): boolean {
    return this.isSuspect || this.#delaysLimit();
  }

  /** When to give up on the next call. An outcome has no deadline, but a limit delay leaves time for a plain snooze. */
  callDeadline(now: number): number {
    if (this.#delaysLimit()) return now + Math.min((this.expiresAt - now) / 2, this.settings.timeoutMs);
    return this.running && !this.end ? this.expiresAt : Infinity;
  }

  /** When the next call should be sent. */
  get dueAt(): number {
    if (this.inFlight) return Infinity;
    if (this.#hasSteps()) return this.#notBefore;
    if (this.running && this.end) return Infinity;
    if (!this.running || this.#touchNeeded || this.#unconfirmedUpdate !== undefined) return this.#notBefore;
    const updateDueAt = this.log.isUrgent ? 0 : this.#updatedAt + UPDATE_INTERVAL_MS;
    return Math.max(this.#notBefore, Math.min(this.renewalDueAt, this.#hasUpdate() ? updateDueAt : Infinity));
  }

  /**
   * Decides whether the handler can start. If a slow response has used up half of the lease, the lease is renewed once
   * more first.
   */
  tryRun(now: number): boolean {
    if (!this.started) return false;
    this.running = this.expiresAt - now > (this.#revalidated ? 0 : this.#leaseMs / 2);
    this.#revalidated = true;
    if (this.running) this.timesOutAt = now + (this.grant.op.timeout_ms ?? Infinity);
    return this.running;
  }

  /** Records that the job has to stop, and schedules the `touch` that starts its grace period. */
  requestStop(cause: StopCause): void {
    this.stopCause ??= cause;
    this.timesOutAt = Infinity;
    this.#touchNeeded = !this.#stopConfirmed;
  }

  recordAbort(now: number): void {
    const graceMs = this.grant.job.grace_ms ?? DEFAULT_GRACE_MS;
    this.stuckAt = Math.min(this.stuckAt, now + graceMs + STUCK_AFTER_GRACE_MS);
  }

  requestRecall(): void {
    this.recall ??= "requested";
  }

  setStepCall(call: StepCall): void {
    this.stepCall = call;
    this.#linesAtStepCall = this.log.appendedCount;
  }

  setProgress(json: string): void {
    this.#progress = json;
  }

  setCheckpoint(json: string): void {
    this.#checkpoint = json;
  }

  /** Follows the cluster, which restarts the time limit whenever a wait opens or ends. */
  restartTimeLimit(now: number): void {
    if (this.running && !this.stopCause) this.timesOutAt = now + (this.grant.op.timeout_ms ?? Infinity);
  }

  /** Returns the next call as JSON, and marks that call as in flight. Updates always precede the outcome. */
  takeCall(now: number): string {
    const target = this.#target;
    if (this.stepCall && this.#recordsNext(now)) {
      this.inFlight = "record";
      return this.#takeRecord(this.stepCall);
    }

    // After a rejected update, a plain touch goes first, so that further rejections cannot cost the lease.
    if (!this.#touchNeeded || this.outcome) this.#unconfirmedUpdate ??= this.#takeUpdate(now);
    if (this.outcome && this.#unconfirmedUpdate === undefined) {
      this.inFlight = "outcome";
      return `{${target},${encodeOutcome(this.#limitReceipt(this.outcome), this.settings)}}`;
    }

    const needsStart = !this.running && !this.outcome;
    this.inFlight = this.#previousVerb = needsStart ? "start" : "touch";
    this.#touchNeeded = false;
    return `{${target},"do":"${this.inFlight}"${this.#unconfirmedUpdate ?? ""}}`;
  }

  /** Returns the `record` that can follow the `touch` in flight in the same request, so that a log costs no round trip. */
  takeFollowingRecord(): string | undefined {
    const canFollow = this.inFlight === "touch" && this.#hasSteps() && !this.isSuspect;
    return canFollow && this.stepCall && !this.#hasLinesBeforeSteps ? this.#takeRecord(this.stepCall) : undefined;
  }

  /** Makes the call that was taken due again, because it was not sent or not applied. */
  putBackCall(): void {
    this.inFlight = undefined;
    this.#touchNeeded = true;
  }

  /** Applies the result of the call that was first sent at `sentAt`. */
  applyResult(result: LeaseResult, sentAt: number): LeaseEvent {
    const event = result.ok ? this.#applySuccess(result, sentAt) : this.#applyError(result.error);
    this.inFlight = undefined;
    this.isSuspect = false;
    return event;
  }

  /** Schedules a retry of a call that failed. Returns false if the call is still rejected after the lease. */
  retryLater(code: string): boolean {
    const now = monotonicNow();
    const hasExpired = now >= this.expiresAt;
    const canChange = this.inFlight === "outcome" && this.#delaysLimit();
    if (canChange && this.outcome?.type === "release") this.outcome = { ...this.outcome, limit: false };
    this.putBackCall();
    this.#notBefore = now + (hasExpired ? RETRY_DELAY_AFTER_EXPIRY_MS : Math.min(RETRY_DELAY_MS, this.#leaseMs / 10));
    return !hasExpired || canChange || !(REJECTED_CODES.includes(code) || DENIED_CODES.includes(code));
  }

  #applySuccess(result: LeaseResult & { ok: true }, sentAt: number): LeaseEvent {
    if (this.inFlight === "outcome") return { type: "done" };
    if (result.stop === "recall") this.requestRecall();
    if ((result.cancel ?? "none") !== "none") {
      // A `record` reports the stop too, but only a renewal starts the grace period.
      this.#stopConfirmed ||= this.inFlight !== "record";
      this.requestStop(result.stop === "timeout" ? "timeout" : "canceled");
    }

    if (this.inFlight === "record")
      return { type: "recorded", result: { steps: result.steps, failures: result.failures } };
    this.started = true;
    this.#unconfirmedUpdate = undefined;
    this.#leaseMs = result.lease_ms ?? this.#leaseMs;
    this.#renewedAt = sentAt;
    this.expiresAt = sentAt + this.#leaseMs;
    return { type: "renewed" };
  }

  #applyError(error: WireError): LeaseEvent {
    const verb = this.inFlight;
    if (error.code === "stale_lease" && verb === "touch" && this.stopCause) {
      // The cluster has stored the values of this touch, and will never accept the rest of it.
      this.#unconfirmedUpdate = undefined;
      this.end = "grace_ended";
      return { type: "grace_ended" };
    }
    if (LOST_CODES.includes(error.code)) return { type: "lost" };

    const failure = outcomeOfRejectedSteps(error);
    if (failure && verb === "record") return { type: "recorded", result: { error } };
    const sent = verb === "outcome" ? this.outcome : undefined;
    if (failure && (sent?.type === "suspension" || sent?.type === "continuation")) {
      const receipt = sent.receipt && { ...sent.receipt, held: [] };
      this.outcome = failure.type === "failure" ? { ...failure, receipt } : failure;
      return { type: "rejected", error };
    }

    const isRejected = REJECTED_CODES.includes(error.code);
    if (isRejected && verb === "touch" && this.#unconfirmedUpdate !== undefined) {
      // The rejected touch renewed nothing.
      this.#unconfirmedUpdate = undefined;
      this.#touchNeeded = true;
    } else if (isRejected && sent?.type === "success") {
      const text = truncate(`cannot store the result: ${error.message}`);
      this.outcome = {
        type: "failure",
        reason: "invalid_result",
        error: text,
        retryable: false,
        receipt: sent.receipt,
      };
    } else if (!this.retryLater(error.code)) {
      return { type: "lost" };
    }
    return { type: "rejected", error };
  }

  get #target(): string {
    return `"job":${this.grant.job.id},"lease":${this.grant.lease}`;
  }

  /** Whether lines that precede the steps are still unsent. Later lines must not delay the steps forever. */
  get #hasLinesBeforeSteps(): boolean {
    return this.log.removedCount < this.#linesAtStepCall && this.#hasUpdate();
  }

  #takeRecord(call: StepCall): string {
    this.#previousVerb = "record";
    return `{${this.#target},"do":"record",${encodeStepCall(this.#limitReceipt(call))}}`;
  }

  /** After the grace period, the cluster accepts only values, so the next replay has to repeat the log lines. */
  #limitReceipt<Call extends StepCall | Outcome>(call: Call): Call {
    if (this.end !== "grace_ended" || !("receipt" in call) || !call.receipt) return call;
    return { ...call, receipt: { ...call.receipt, received: 0 } };
  }

  /** Like an outcome, a finished step is worth sending after the local deadline. */
  #hasSteps(): boolean {
    return this.stepCall !== undefined && this.running && this.end !== "revoked";
  }

  /** A `record` does not renew the lease, so records and touches take turns while both are due. */
  #recordsNext(now: number): boolean {
    if (!this.#hasSteps()) return false;
    // A replay does not repeat the lines that precede a stored step, so they must not be lost with the lease.
    if (this.#hasLinesBeforeSteps || this.#unconfirmedUpdate !== undefined) return false;
    if (this.end) return true;
    if (this.isSuspect) return this.#previousVerb === "record";
    return this.#previousVerb !== "record" || !(this.#touchNeeded || now >= this.renewalDueAt);
  }

  #delaysLimit(): boolean {
    return this.outcome?.type === "release" && Boolean(this.outcome.limit);
  }

  #hasUpdate(): boolean {
    if (this.end === "grace_ended") return this.log.hasValues;
    return this.#progress !== undefined || this.#checkpoint !== undefined || !this.log.isEmpty;
  }

  #takeUpdate(now: number): string | undefined {
    if (!this.#hasUpdate()) return undefined;

    let fields = "";
    if (this.#progress !== undefined) fields += `,"progress":${this.#progress}`;
    if (this.#checkpoint !== undefined) fields += `,"checkpoint":${this.#checkpoint}`;
    if (!this.log.isEmpty) {
      this.#logSequence += 1;
      fields += `,"log":${this.log.take()},"log_seq":${this.#logSequence}`;
    }

    this.#progress = this.#checkpoint = undefined;
    this.#updatedAt = now;
    return fields;
  }
}

function encodeOutcome(outcome: Outcome, { removeOnSuccess }: KeeperSettings): string {
  if (outcome.type === "success" && outcome.resultJson === undefined) {
    return `"do":"finish","outcome":"success"${encodeReceipt(outcome.receipt)}`;
  }
  if (outcome.type === "success" || outcome.type === "continuation") {
    const value = outcome.type === "success" ? `"result":${outcome.resultJson}` : `"continue_as":${outcome.specJson}`;
    const remove = removeOnSuccess ? ',"remove":true' : "";
    return `"do":"finish","outcome":"success",${value}${remove}${encodeReceipt(outcome.receipt)}`;
  }
  if (outcome.type === "suspension") {
    const fields = { do: "suspend", resume: outcome.resume || undefined, diverged: outcome.diverged };
    return `${JSON.stringify(fields).slice(1, -1)},${encodeStepCall(outcome)}`;
  }

  const fields =
    outcome.type === "release"
      ? {
          do: "release",
          cause: outcome.cause,
          delay_limit: encodeLimitDelay(outcome),
        }
      : {
          do: "finish",
          outcome: "failure",
          fail_reason: outcome.reason,
          error: outcome.error,
          summary: outcome.summary,
          raised_by_handler: outcome.raisedByHandler || undefined,
          step_failed: outcome.stepFailed || undefined,
          undos: outcome.undos?.length ? outcome.undos : undefined,
          retryable: outcome.retryable,
          failed_steps: outcome.failedSteps?.length ? outcome.failedSteps : undefined,
        };
  const receipt = outcome.type === "failure" ? encodeReceipt(outcome.receipt) : "";
  return JSON.stringify({ ...fields, delay_ms: outcome.delayMs }).slice(1, -1) + receipt;
}

function encodeStepCall({ stepsJson, fieldsJson, receipt }: StepCall): string {
  return `"steps":${stepsJson}${fieldsJson ? `,${fieldsJson}` : ""}${encodeReceipt(receipt)}`;
}

/** Omits false flags and empty lists, because every step sends a receipt. */
function encodeReceipt(receipt: WireReceipt | undefined): string {
  if (!receipt) return "";
  const isSet = (value: unknown): boolean => (Array.isArray(value) ? value.length > 0 : value !== false);
  return `,"receipt":${JSON.stringify(receipt, (_, value: unknown) => (isSet(value) ? value : undefined))}`;
}

function encodeLimitDelay({ limit, delayMs }: Extract<Outcome, { type: "release" }>): object | undefined {
  return limit ? { name: limit === true ? undefined : limit, delay_ms: delayMs } : undefined;
}
