/** Takes the `run` steps of one run through their backoff, their announcement and their code to an outcome. */

import { messageOf } from "../errors.js";
import { monotonicNow } from "../timers.js";
import { invalidatesResult, type JobAbortedError, PermanentError, Snooze } from "../worker/outcomes.js";
import { describeError } from "../worker/text.js";
import type { ActionEnd, StepAction } from "./action.js";
import { type EncodedStep, encodeOutcome, encodeSuccess, failureOf } from "./encode.js";
import { RunEndedError, StepFailedError } from "./errors.js";
import type { WorkflowHost } from "./host.js";
import { MAX_ANNOUNCED, type StepRecorder } from "./recorder.js";
import type { StepScheduler } from "./scheduler.js";

/** A shorter step is not worth a call that only lists it as running. */
const ANNOUNCE_AFTER_MS = 500;
const DEFAULT_GRACE_MS = 5_000;

/** `onInterrupted` is called when a step ends the attempt. */
export class StepActions {
  /** When to stop waiting for the steps that ignore an abort. */
  #graceEndsAt = Infinity;
  /** The steps whose errors in this run earn a retry. */
  readonly retrying = new Set<string>();
  /** The actions with an undo whose code is running, even after a timeout or a lost race. No undo may overtake them. */
  readonly undoable = new Set<StepAction>();
  /** The outcomes that no call has sent yet. */
  outcomes: EncodedStep[] = [];
  /** The steps that have failed in earlier runs, by name. */
  readonly #backoffs = new Map<string, { failures: number; dueAt: number }>();
  /** The actions that are in backoff, ready to start, and awaiting an outcome, respectively. */
  readonly #delayed = new Map<string, StepAction>();
  readonly #unstarted = new Map<string, StepAction>();
  readonly #started = new Map<string, StepAction>();

  constructor(
    private readonly host: WorkflowHost,
    private readonly recorder: StepRecorder,
    private readonly scheduler: StepScheduler,
    private readonly onInterrupted: (cause: unknown) => void,
  ) {
    for (const { name, failures = 0, wait_ms } of host.grant.replay.backoffs ?? []) {
      this.#backoffs.set(name, { failures, dueAt: host.grantedAt + (wait_ms ?? 0) });
    }
  }

  get hasUnstarted(): boolean {
    return this.#unstarted.size > 0;
  }

  get hasRunning(): boolean {
    for (const action of this.#started.values()) if (action.isRunning) return true;
    return this.undoable.size > 0;
  }

  get delayedNames(): string[] {
    return [...this.#delayed.keys()];
  }

  /** The actions that the next `record` has to list as running. */
  get announced(): StepAction[] {
    return [...this.#started.values(), ...[...this.#unstarted.values()].filter((action) => action.isAnnounced)];
  }

  /** When a running action has taken long enough to be announced. */
  get announcementDueAt(): number {
    for (const { isRunning, isAnnounced, startedAt = 0 } of this.#started.values()) {
      if (isRunning && !isAnnounced) return startedAt + ANNOUNCE_AFTER_MS;
    }
    return Infinity;
  }

  /** The limit that the cluster applies if this attempt fails, unless no unfinished step has its own. */
  get ownRetries(): number | undefined {
    const limits = [...this.#started.values()].flatMap(({ options }) => options.retries ?? []);
    return limits.length > 0 ? Math.min(...limits) : undefined;
  }

  remainingBackoffMs(name: string): number {
    return Math.max(0, (this.#backoffs.get(name)?.dueAt ?? 0) - monotonicNow());
  }

  /** The action starts in a later turn, because the next call could be that of a step that has already won against it. */
  add(action: StepAction): void {
    const queue = this.remainingBackoffMs(action.name) > 0 ? this.#delayed : this.#unstarted;
    queue.set(action.name, action);
  }

  /** Returns the action if it has started. */
  remove(name: string): StepAction | undefined {
    const action = this.#started.get(name);
    for (const queue of [this.#delayed, this.#unstarted, this.#started]) queue.delete(name);
    this.outcomes = this.outcomes.filter((step) => step.name !== name);
    return action;
  }

  /** Lets the actions start whose backoff is over, and returns when the next backoff ends. */
  endBackoffs(): number {
    let shortestMs = Infinity;
    for (const [name, action] of this.#delayed) {
      const remainingMs = this.remainingBackoffMs(name);
      if (remainingMs > 0) {
        shortestMs = Math.min(shortestMs, remainingMs);
      } else {
        this.#delayed.delete(name);
        this.#unstarted.set(name, action);
      }
    }
    return monotonicNow() + shortestMs;
  }

  /** Starts the actions that can start, and returns those that have to be announced first. */
  start(): StepAction[] {
    if (!this.hasUnstarted) return [];
    const unannounced: StepAction[] = [];
    let capacity = MAX_ANNOUNCED - this.announced.filter(({ options }) => options.retries !== undefined).length;
    for (const action of this.#unstarted.values()) {
      const isCommitted = action.isAnnounced && !this.recorder.inFlight;
      if (isCommitted || !this.#needsAnnouncement(action)) this.#start(action);
      else if (!action.isAnnounced && capacity-- > 0) unannounced.push(action);
    }
    return unannounced;
  }

  forgetUnstarted(): void {
    this.#unstarted.clear();
  }

  abortStarted(reason: JobAbortedError): void {
    for (const action of this.#started.values()) action.abort(reason);
    // After a shutdown or a lost lease, a step that is still running must keep its job from being released.
    if (reason.cause !== "timeout" && reason.cause !== "canceled") return;
    const graceMs = this.host.grant.job.grace_ms ?? DEFAULT_GRACE_MS;
    this.#graceEndsAt = Math.min(this.#graceEndsAt, monotonicNow() + graceMs);
  }

  /** A step that hangs must not delay the next attempt or the undos. Returns whether the running steps were given up. */
  enforceGracePeriod(): boolean {
    if (!this.hasRunning) return false;
    this.scheduler.wakeUpAt(this.#graceEndsAt);
    if (monotonicNow() < this.#graceEndsAt) return false;
    for (const action of this.#started.values()) action.discard();
    this.undoable.clear();
    return true;
  }

  /** Whether the cluster has to know of the step if this attempt is lost or canceled during that step. */
  #needsAnnouncement({ options }: StepAction): boolean {
    if (options.retries !== undefined || options.undo) return true;
    return !this.recorder.hasStoredState && this.host.grant.job.last_attempt === true;
  }

  #start(action: StepAction): void {
    this.#unstarted.delete(action.name);
    this.#started.set(action.name, action);
    const code = action.start((end) => {
      if (!action.calledStep) this.#onEnded(action, end);
      this.scheduler.scheduleTurn();
    });
    if (action.options.undo) this.undoable.add(action);
    void code.then(() => this.undoable.delete(action) && this.scheduler.scheduleTurn());
  }

  /** An action that ends the attempt stays in `#started`, so that the cluster applies its retries. */
  #onEnded(action: StepAction, end: ActionEnd): void {
    const abortReason = this.host.abortReason();
    if (invalidatesResult(abortReason)) return this.onInterrupted(abortReason);

    if ("error" in end) {
      // Libraries wrap an abort in their own errors, so any error after an abort is attributed to the abort.
      if (abortReason || end.error instanceof Snooze || end.error instanceof RunEndedError) {
        return this.onInterrupted(abortReason ?? end.error);
      }
      // An undo has no stored failure, so that a retry of the job continues with it.
      if (this.host.grant.replay.undoing) return this.onInterrupted(end.error);
      if (!this.#isFinal(action, end.error)) {
        this.retrying.add(action.name);
        return this.onInterrupted(end.error);
      }
    }

    this.#started.delete(action.name);
    this.outcomes.push(this.#encodeEnd(action, end));
  }

  #isFinal({ name, options }: StepAction, error: unknown): boolean {
    if (error instanceof PermanentError || error instanceof StepFailedError) return true;
    // The progress of another branch resets the job's count, but not the step's.
    const failures = Math.max(this.host.failures(), this.#backoffs.get(name)?.failures ?? 0);
    return failures >= (options.retries ?? this.host.grant.job.retries);
  }

  #encodeEnd(action: StepAction, end: ActionEnd): EncodedStep {
    try {
      if ("error" in end) return this.#encodeError(action, end.error);
      return encodeSuccess(action.name, end.result, action.elapsedMs);
    } catch (error) {
      // The step has had its effect, so a retry would repeat it, and failing the job would skip the undos.
      const message = `cannot store the step's outcome: ${messageOf(error)}`;
      const cause = "error" in end ? end.error : undefined;
      return this.#encodeError(action, new PermanentError(message, { reason: "invalid_result", cause }));
    }
  }

  #encodeError({ name, elapsedMs }: StepAction, thrown: unknown): EncodedStep {
    const step = encodeOutcome({ name, type: "run", childCount: 0 }, failureOf(thrown), elapsedMs);
    this.host.log(`step "${name}" failed: ${describeError(thrown)}`);
    return { ...step, thrown };
  }
}
