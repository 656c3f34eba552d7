/** One run of a workflow: replays the recorded steps, runs and records new steps, and suspends the job. */

import { AsyncLocalStorage } from "node:async_hooks";
import type { JobRequest } from "../definition.js";
import { hasCode, messageOf } from "../errors.js";
import { decodeJson } from "../json.js";
import { monotonicNow } from "../timers.js";
import { invalid } from "../validate.js";
import { errorFromWire, type StepType, type WireError } from "../wire.js";
import type { WaitForOptions } from "../worker/handler.js";
import { type JobAbortedError, PermanentError, Snooze } from "../worker/outcomes.js";
import type { Outcome } from "../worker/protocol.js";
import { describeFailure } from "../worker/text.js";
import {
  checkName,
  encodeChildren,
  type EncodedStep,
  encodeResult,
  encodeRun,
  encodeSignalWait,
  encodeSleep,
  joinSteps,
  MAX_CHILDREN,
  takeCall,
} from "./encode.js";
import { RunEndedError, StepFailedError } from "./errors.js";
import type { RecordedStep, StepOutcome } from "./history.js";
import { silenceEndedRuns, type StepPromise } from "./promises.js";
import { outcomeOfRejectedSteps } from "./rejection.js";
import { type PendingStep, StepScheduler } from "./scheduler.js";

/** A handler that catches errors in a loop never unwinds, so its steps eventually stop settling. */
const MAX_CALLS_AFTER_END = 100;
const UNSUPPORTED = "the cluster does not support steps; upgrade all nodes, which raises the feature level to 12";

/** Identifies the `run` step whose code is executing. */
const runningStep = new AsyncLocalStorage<{ run: WorkflowRun; name: string; calledStep: boolean }>();

/** The attempt that a run belongs to. */
export interface WorkflowHost {
  readonly supportsSteps: boolean;
  hasRetriesLeft(): boolean;
  abortReason(): JobAbortedError | undefined;
  encodeJobs(requests: readonly JobRequest[]): Promise<string[]>;
  /** Sends a `record` call, whose result arrives through `onRecorded`. */
  record(stepsJson: string): void;
  /** Stops waiting for the handler. */
  abandonHandler(): void;
}

/** Why a run ended before its handler did. Without an `outcome`, `cause` counts as if the handler had thrown it. */
export interface Interruption {
  cause?: unknown;
  outcome?: Outcome;
}

interface UnrecordedStep extends EncodedStep {
  /** Set for a `run` step. */
  delivery?: { step: PendingStep; outcome: StepOutcome };
}

export class WorkflowRun {
  interruption: Interruption | undefined;
  /** The failed steps after which no other step has started. */
  readonly failedSteps = new Set<string>();
  /** The failures that will join `failedSteps` when the handler receives them. */
  readonly #undeliveredFailures = new Set<string>();
  readonly #scheduler: StepScheduler;
  readonly #names = new Set<string>();
  readonly #finishedRuns: UnrecordedStep[] = [];
  readonly #newWaits: UnrecordedStep[] = [];
  /** The steps of the call in flight. One call at a time keeps the order of the commits known. */
  #recording: UnrecordedStep[] | undefined;
  /** The steps whose code is running or whose children are being encoded. */
  #activeSteps = 0;
  #endError: RunEndedError | undefined;
  #callsAfterEnd = 0;
  #onDrained: (() => void) | undefined;

  /** Each step is removed from `history` when the handler reaches that step. */
  constructor(
    private readonly host: WorkflowHost,
    private readonly history: Map<string, RecordedStep>,
  ) {
    this.#scheduler = new StepScheduler({
      hasUnreachedOutcomeBefore: (order) => [...history.values()].some((step) => step.order < order),
      onFailureDelivered: (name) => {
        if (this.#undeliveredFailures.delete(name)) this.failedSteps.add(name);
      },
      onIdle: (isBlocked) => this.#onIdle(isBlocked),
    });
  }

  step(name: string, action: () => unknown): Promise<unknown> {
    return this.#call(name, "run", 0, (step) => {
      if (typeof action !== "function") throw invalid("action", "expected a function");
      void this.#whileActive(() => this.#runAction(step, action));
    });
  }

  all(name: string, requests: readonly JobRequest[]): Promise<unknown> {
    const count = Array.isArray(requests) ? requests.length : NaN;
    return this.#call(name, "children", count, (step) => {
      if (!(count <= MAX_CHILDREN)) throw invalid("jobs", `expected an array of at most ${MAX_CHILDREN} jobs`);
      // Without a recorded order, only a fixed position keeps the winner of a race.
      if (count === 0) this.#scheduler.complete(step, { value: [] }, -1);
      else void this.#whileActive(() => this.#prepareChildren(name, [...requests]));
    });
  }

  child(name: string, request: JobRequest): Promise<unknown> {
    return (this.all(name, [request]) as StepPromise<unknown[]>).map(([result]) => result);
  }

  sleep(name: string, ms: number): Promise<unknown> {
    return this.#call(name, "sleep", 0, () => this.#newWaits.push(encodeSleep(name, ms)));
  }

  waitFor(name: string, options: WaitForOptions): Promise<unknown> {
    return this.#call(name, "signal", 0, () => this.#newWaits.push(encodeSignalWait(name, options)));
  }

  onRecorded(error: WireError | undefined): void {
    const steps = this.#recording ?? [];
    this.#recording = undefined;
    if (error) {
      const outcome = outcomeOfRejectedSteps(error) ?? { type: "release", cause: "interrupted" };
      this.#interrupt({ cause: errorFromWire(error), outcome });
    } else {
      for (const { delivery } of steps) if (delivery) this.#onCommitted(delivery.step, delivery.outcome);
    }
    this.#scheduler.scheduleTurn();
  }

  /** Unwinds the parts of the handler that await steps. No further step starts. */
  end(): void {
    this.#endError ??= new RunEndedError(this.interruption?.cause);
    this.#newWaits.length = 0;
    if (this.#scheduler.hasPendingSteps) silenceEndedRuns();
    this.#scheduler.rejectAll(this.#endError);
  }

  /** Waits until the steps that are still running have committed, so that the next run does not repeat them. */
  drain(): Promise<void> {
    this.#scheduler.scheduleTurn();
    return new Promise((resolve) => (this.#onDrained = resolve));
  }

  /** Replays the step if it was recorded, and otherwise calls `start`. */
  #call(name: string, type: StepType, childCount: number, start: (step: PendingStep) => void): Promise<unknown> {
    const cause = this.host.abortReason();
    if (cause) this.#interrupt({ cause });
    const step = this.#scheduler.add(name);
    if (this.#endError) {
      this.#rejectAfterEnd();
      return step.promise;
    }
    try {
      const recorded = this.#register(name, type, childCount);
      if (!recorded) start(step);
      else if (recorded.outcome) this.#replay(step, recorded.outcome, recorded.order);
    } catch (error) {
      this.#failPermanently(name, error);
    }
    return step.promise;
  }

  /** Decides the attempt's outcome, unless the run has already ended. */
  #interrupt(interruption: Interruption): void {
    if (this.#endError) return;
    this.interruption = interruption;
    this.end();
  }

  #replay(step: PendingStep, outcome: StepOutcome, order: number): void {
    if ("error" in outcome) this.#undeliveredFailures.add(step.name);
    this.#scheduler.complete(step, outcome, order);
  }

  #rejectAfterEnd(): void {
    this.#callsAfterEnd += 1;
    if (this.#callsAfterEnd <= MAX_CALLS_AFTER_END) this.end();
    else this.host.abandonHandler();
  }

  #register(name: string, type: StepType, childCount: number): RecordedStep | undefined {
    if (!this.host.supportsSteps) throw new Error(UNSUPPORTED);
    const outer = runningStep.getStore();
    if (outer?.run === this) {
      outer.calledStep = true;
      throw new Error(`it was called inside the step "${outer.name}"; move it out of that step`);
    }
    checkName("name", name);
    if (this.#names.has(name)) throw new Error("another step has this name; in a loop, put the index in the name");
    const recorded = this.history.get(name);
    if (recorded && (recorded.type !== type || recorded.childCount !== childCount)) {
      throw new Error("it was recorded with another type or number of children; rename the step, or rerun the job");
    }
    this.#names.add(name);
    this.history.delete(name);
    // A step that follows a failure might compensate for concurrent failures too, so a retry must reopen none of them.
    if (this.failedSteps.size > 0) this.#undeliveredFailures.clear();
    this.failedSteps.clear();
    return recorded;
  }

  #failPermanently(name: string, error: unknown): void {
    this.#interrupt({ cause: new PermanentError(`cannot complete step "${String(name)}": ${messageOf(error)}`) });
  }

  async #whileActive(work: () => Promise<void>): Promise<void> {
    this.#activeSteps += 1;
    await work();
    this.#activeSteps -= 1;
    this.#scheduler.scheduleTurn();
  }

  async #prepareChildren(name: string, requests: JobRequest[]): Promise<void> {
    try {
      const specs = await this.host.encodeJobs(requests);
      if (!this.#endError) this.#newWaits.push(encodeChildren(name, specs));
    } catch (cause) {
      if (hasCode(cause, "invalid", "too_large")) this.#failPermanently(name, cause);
      else this.#interrupt({ cause });
    }
  }

  async #runAction(step: PendingStep, action: () => unknown): Promise<void> {
    const context = { run: this, name: step.name, calledStep: false };
    const startedAt = monotonicNow();
    let result: unknown;
    try {
      result = await runningStep.run(context, action);
    } catch (error) {
      if (!context.calledStep) this.#onActionFailed(step, error, monotonicNow() - startedAt);
      return;
    }
    if (!context.calledStep) this.#onActionSucceeded(step, result, monotonicNow() - startedAt);
  }

  #onActionSucceeded(step: PendingStep, result: unknown, wallMs: number): void {
    try {
      const json = encodeResult(result);
      const delivery = { step, outcome: { value: decodeJson(json) } };
      this.#finishedRuns.push({ ...encodeRun(step.name, "result", json, wallMs), delivery });
    } catch (error) {
      this.#failPermanently(step.name, error);
    }
  }

  #onActionFailed(step: PendingStep, error: unknown, wallMs: number): void {
    // Libraries wrap an abort in errors of their own, so any error after an abort is attributed to the abort.
    const abortReason = this.host.abortReason();
    if (abortReason) return this.#interrupt({ cause: abortReason });
    if (!this.#isFinal(error)) return this.#interrupt({ cause: error });
    const text = describeFailure(error);
    const delivery = { step, outcome: { error: new StepFailedError(step.name, { error: text }) } };
    this.#finishedRuns.push({ ...encodeRun(step.name, "error", JSON.stringify(text), wallMs), delivery });
  }

  #isFinal(error: unknown): boolean {
    if (error instanceof Snooze || error instanceof RunEndedError) return false;
    return error instanceof PermanentError || error instanceof StepFailedError || !this.host.hasRetriesLeft();
  }

  #onCommitted(step: PendingStep, outcome: StepOutcome): void {
    // The handler may end before it receives this error, as with `Promise.all`. One retry must reopen all such steps.
    if ("error" in outcome) this.failedSteps.add(step.name);
    this.#scheduler.complete(step, outcome);
  }

  #onIdle(isBlocked: boolean): void {
    if (this.#recording) return;
    // The cluster can reject a wait, which must not discard a finished step.
    if (this.#finishedRuns.length > 0) return this.#record(takeCall(this.#finishedRuns));
    const waits = takeCall(this.#newWaits);
    const isDrained = this.#activeSteps === 0 && this.#newWaits.length === 0;
    if (isDrained && isBlocked && !this.#endError) {
      this.#interrupt({ outcome: { type: "suspension", stepsJson: joinSteps(waits) } });
    } else if (waits.length > 0) {
      this.#record(waits);
    } else if (isDrained) {
      this.#onDrained?.();
    }
  }

  #record(steps: UnrecordedStep[]): void {
    this.#recording = steps;
    this.host.record(joinSteps(steps));
  }
}
