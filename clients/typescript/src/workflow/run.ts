/**
 * One run of a workflow: replays the stored steps, runs and records new steps, and suspends the job.
 *
 * A handler receives every outcome from the history, even that of a step that has just run, so the first run cannot
 * differ from a replay. Step calls and events only change the queues below. `#advance` acts on those queues whenever
 * the handler has no outcome to receive.
 */

import type { JobRequest } from "../definition.js";
import { hasCode, messageOf } from "../errors.js";
import { monotonicNow } from "../timers.js";
import { invalid } from "../validate.js";
import { errorFromWire, type StepType, type WireError, type WireReceipt, type WireStepPage } from "../wire.js";
import type { StepOptions, WaitForOptions, WaitOptions } from "../worker/handler.js";
import { invalidatesResult, type JobAbortedError, PermanentError } from "../worker/outcomes.js";
import { StepAction } from "./action.js";
import { StepActions } from "./actions.js";
import { findObstacle, warnOfOpenChildren, withoutDefaults } from "./continuation.js";
import {
  checkCompensation,
  checkName,
  checkStepOptions,
  encodeAbandonment,
  encodeChildren,
  type EncodedStep,
  encodeFailure,
  encodeSignalWait,
  encodeSleep,
  failureOf,
  MAX_CHILDREN,
  takeCall,
} from "./encode.js";
import { abandonedError, RunEndedError } from "./errors.js";
import { type Begin, FinalRun, type HeldStep } from "./final-run.js";
import { WaitFollower } from "./follower.js";
import type { StepHistory, StoredStep } from "./history.js";
import type { Interruption, WorkflowHost } from "./host.js";
import { SlotLoan } from "./lending.js";
import type { StepPromise } from "./promises.js";
import { parseEntrants, runRace } from "./race.js";
import { ReceiptTracker } from "./receipts.js";
import { StepRecorder } from "./recorder.js";
import { outcomeOfRejectedSteps } from "./rejection.js";
import { ReplayProgress } from "./replay.js";
import { type Delivery, type PendingStep, StepScheduler } from "./scheduler.js";
import { currentOwner, outsideHandler } from "../scope.js";
import { type BlockedAction, findLongDelays, SuspensionRule } from "./suspension.js";

/** A handler that catches errors in a loop never unwinds, so its steps eventually stop settling. */
const MAX_CALLS_AFTER_END = 100;
const DEFAULT_GRACE_MS = 5_000;

export class WorkflowRun {
  interruption: Interruption | undefined;
  readonly replay: ReplayProgress;
  readonly suspension: SuspensionRule;
  readonly finalRun: FinalRun;
  /** The failed steps after which no other step has started. */
  readonly failedSteps = new Set<string>();
  /** The failures that will join `failedSteps` when the handler receives them. */
  readonly #undeliveredFailures = new Set<string>();
  readonly #scheduler: StepScheduler;
  readonly #recorder: StepRecorder;
  readonly #follower: WaitFollower;
  readonly #actions: StepActions;
  readonly #loan: SlotLoan;
  readonly #receipts: ReceiptTracker;
  readonly #names = new Set<string>();
  /** The steps that no call has sent yet. The failures of a final run count as waits, because they begin like waits. */
  #outcomes: EncodedStep[] = [];
  #abandonments: EncodedStep[] = [];
  #newWaits: EncodedStep[] = [];
  #childrenInPreparation = 0;
  /** If a step's error has ended the run: the steps that were pending then, except for open waits and backoffs. */
  #interruptedSteps: string[] | undefined;
  /** Whether the latest poll has found another job that needs the slot. */
  #isContended = false;
  /** When to stop waiting for the steps that ignore an abort. */
  #graceEndsAt = Infinity;
  #hasEnded = false;
  /** Created on first use, because most runs end without a pending step, and a stack trace is costly. */
  #endError: RunEndedError | undefined;
  #callsAfterEnd = 0;
  #onDrained: (() => void) | undefined;

  constructor(
    private readonly host: WorkflowHost,
    private readonly history: StepHistory,
  ) {
    this.finalRun = new FinalRun(host, history);
    host.emitted.onLoaded(history);
    this.#recorder = new StepRecorder(host, history);
    this.#follower = new WaitFollower(history, host.readReplay, (pages) => this.#onPolled(pages));
    this.replay = new ReplayProgress(history, host.grant.replay);
    this.#receipts = new ReceiptTracker(history, host.grant.replay);
    this.suspension = new SuspensionRule(host);
    this.#actions = new StepActions(host, this.#recorder, {
      onOutcome: (step) => this.#outcomes.push(step),
      onInterrupted: (cause) => this.#onStepInterrupted(cause),
      onEnded: () => this.#scheduler.scheduleTurn(),
    });
    this.#scheduler = new StepScheduler(host.work, {
      holdUntil: (order) => this.#holdUntil(order),
      onDelivered: (delivery) => this.#onDelivered(delivery),
      hasStepToStart: () => this.#actions.hasUnstarted,
      onIdle: () => this.#advance(),
    });
    this.#loan = new SlotLoan(host, this.#scheduler);
  }

  /** The action of this run whose code is the caller. */
  get currentAction(): StepAction | undefined {
    const owner = currentOwner();
    return owner instanceof StepAction && owner.owner === this ? owner : undefined;
  }

  get ownRetries(): number | undefined {
    return this.#actions.ownRetries;
  }

  /** Whether the cluster grants a final run if this attempt is the last, and its handler did not raise the error. */
  get earnsFinalRun(): boolean {
    return this.#recorder.hasStoredState && !this.finalRun.cause;
  }

  step(name: string, code: () => unknown, options: StepOptions): Promise<unknown> {
    const begin: Begin = (_, actual) => {
      if (typeof code !== "function") throw invalid("action", "expected a function");
      checkStepOptions(options);
      this.#actions.add(new StepAction(this, name, code, actual));
    };
    return this.#call(name, "run", 0, begin, options);
  }

  all(name: string, requests: readonly JobRequest[], options: WaitOptions): Promise<unknown> {
    const count = Array.isArray(requests) ? requests.length : NaN;
    const begin: Begin = (step) => {
      if (!(count <= MAX_CHILDREN)) throw invalid("jobs", `expected an array of at most ${MAX_CHILDREN} jobs`);
      void this.#prepareChildren(step, [...requests]);
    };
    return this.#call(name, "children", count, begin, options);
  }

  child(name: string, request: JobRequest, options: WaitOptions): Promise<unknown> {
    const children = this.all(name, [request], options) as StepPromise<unknown[]>;
    return outsideHandler(() => children.map(([result]) => result));
  }

  sleep(name: string, ms: number, options: WaitOptions): Promise<unknown> {
    return this.#call(name, "sleep", 0, () => this.#newWaits.push(encodeSleep(name, ms)), options);
  }

  waitFor(name: string, options: WaitForOptions): Promise<unknown> {
    return this.#call(name, "signal", 0, () => this.#newWaits.push(encodeSignalWait(name, options)), options);
  }

  race(steps: unknown): Promise<unknown> {
    return outsideHandler(() => {
      try {
        const entrants = parseEntrants(steps);
        // The loser of an earlier run stays a loser, even if a retry has reopened the winner.
        for (const { step } of entrants)
          if (this.history.steps.get(step.name)?.status === "abandoned") this.#abandon(step);
        return runRace(entrants, (step) => this.#abandon(step));
      } catch (error) {
        this.#interrupt({ cause: new PermanentError(`cannot race the steps: ${messageOf(error)}`) });
        return this.#rejectAfterEnd(this.#scheduler.create("", "run", 0));
      }
    });
  }

  /** Ends the run immediately, so that neither a missing `return` nor a `catch` can prevent the continuation. */
  continueAs(request: JobRequest): Promise<unknown> {
    const obstacle = findObstacle(this.currentAction, this.#receipts);
    return outsideHandler(() => {
      const abortReason = this.host.abortReason();
      if (this.#hasEnded) {
        this.suspension.onLateProgress();
      } else if (invalidatesResult(abortReason)) {
        this.#interrupt({ cause: abortReason });
      } else if (obstacle) {
        this.#receipts.returnReplacedSignals();
        this.#interrupt({ cause: new PermanentError(`cannot continue as a new job: ${obstacle}`) });
      } else {
        const { host } = this;
        warnOfOpenChildren(host, this.history, this.#scheduler.pending.values(), this.#receipts.compensations);
        const continuation = host.encodeJobs([withoutDefaults(request, host.grant)]).then((specs) => specs.join());
        // The attempt awaits the spec only after the handler has unwound.
        continuation.catch(() => undefined);
        this.replay.end();
        this.startRemainingSteps();
        this.#interrupt({ continuation });
      }
      return this.#rejectAfterEnd(this.#scheduler.create("", "run", 0));
    });
  }

  /** Returns the receipt for the `finish` call. `compensating` means that the handler has passed on a step's error. */
  finalReceipt(outcome: "success" | "failure", compensating: boolean): WireReceipt {
    const receipt = this.#receipt([], this.#actions.announced);
    if (outcome === "success") return receipt;

    Object.assign(receipt, { compensating, withdrawn: this.#receipts.returnedWaits });
    const { retrying, delayedNames: backoff } = this.#actions;
    if (!this.#interruptedSteps) return { ...receipt, backoff };
    const resume = this.#interruptedSteps.some((name) => !retrying.has(name)) || this.suspension.mightHaveWork;
    return { ...receipt, backoff, retrying: [...retrying], resume };
  }

  onRecorded(error: WireError | undefined, page: WireStepPage | undefined): void {
    if (!error) return void this.#applyRecord(page);
    const outcome = outcomeOfRejectedSteps(error) ?? { type: "release", cause: "interrupted" };
    this.#interrupt({ cause: errorFromWire(error), outcome });
    this.#recorder.inFlight = undefined;
    this.#scheduler.scheduleTurn();
  }

  onAborted(reason: JobAbortedError): void {
    this.#actions.abortStarted(reason);
    // After a shutdown or a lost lease, a step that is still running must keep its job from being released.
    if (reason.cause === "timeout" || reason.cause === "canceled") {
      const graceMs = this.host.grant.job.grace_ms ?? DEFAULT_GRACE_MS;
      this.#graceEndsAt = Math.min(this.#graceEndsAt, monotonicNow() + graceMs);
    }
    this.#scheduler.scheduleTurn();
  }

  onStopping(): void {
    this.#scheduler.scheduleTurn();
  }

  /** Unwinds the parts of the handler that await steps. No further step starts. */
  end(): void {
    this.#hasEnded = true;
    this.#newWaits = [];
    this.#actions.forgetUnstarted();
    this.#follower.stop();
    if (this.#scheduler.pending.size > 0) this.host.expectRejections();
    this.#scheduler.rejectAll(() => (this.#endError ??= new RunEndedError(this.interruption?.cause)));
  }

  /** Before a success: starts the steps that the handler has called without awaiting them. Their outcomes are not recorded. */
  startRemainingSteps(): void {
    this.#actions.startRemaining();
  }

  /** Before a success: waits until the abandonments have committed. */
  async commitAbandonments(): Promise<void> {
    this.#actions.forgetStarted();
    if (this.#isAbandoning) await this.#drain();
  }

  /** Before any other outcome: waits until the running steps have committed, so that the next run does not repeat them. */
  commitRunningSteps(): Promise<void> {
    // A retry can run the steps that the handler gave up just before it failed.
    this.#abandonments = [];
    return this.#drain();
  }

  get #isAbandoning(): boolean {
    return this.#abandonments.length > 0 || this.#recorder.inFlight?.[0]?.isAbandonment === true;
  }

  /** A stored outcome could still make a step lose its race, and a step must not precede an earlier abandonment. */
  get #canBeginSteps(): boolean {
    return !this.#scheduler.hasDeliveries && !this.#isAbandoning;
  }

  #drain(): Promise<void> {
    this.#scheduler.scheduleTurn();
    return new Promise((resolve) => (this.#onDrained = resolve));
  }

  /** Replays the step if it is stored, and otherwise calls `begin`. */
  #call(name: string, type: StepType, childCount: number, begin: Begin, options: StepOptions): Promise<unknown> {
    const outer = this.currentAction;
    return outsideHandler(() => {
      this.#interruptIfAborted();
      const step = this.#scheduler.create(name, type, childCount);
      try {
        if (!this.#hasEnded) this.#accept(step, outer, begin, options);
        else if (!this.history.steps.get(name)?.isOpen) this.suspension.onLateProgress();
      } catch (error) {
        this.#failPermanently(name, error);
      }
      return this.#hasEnded && step.position === undefined ? this.#rejectAfterEnd(step) : step.promise;
    });
  }

  #accept(step: PendingStep, outer: StepAction | undefined, begin: Begin, options: StepOptions): void {
    const stored = this.#register(step, outer);
    checkCompensation(step.type, options);
    if (options.compensation) this.#receipts.compensations.add(step.name);
    this.finalRun.onCalled(step, options);
    this.host.emitted.onCalled(step.name);
    this.#scheduler.add(step);
    this.#receipts.onCalled(step);

    // Such a step is never stored, and only a fixed position keeps the winner of a race.
    if (step.type === "children" && step.childCount === 0) {
      return this.#scheduler.complete({ step, outcome: { value: [] }, order: -1 });
    }
    if (stored && !stored.isOpen) {
      this.replay.markCalled();
      return this.#queueOutcome(step, stored);
    }

    if (stored || this.#actions.remainingBackoffMs(step.name) > 0) this.replay.markReplayed(step.name);
    else this.replay.end();

    if (!this.finalRun.tryHold(step, options, begin) && !stored) begin(step, options);
  }

  #register({ name, type, childCount }: PendingStep, outer: StepAction | undefined): StoredStep | undefined {
    if (outer) {
      outer.calledStep = true;
      throw new Error(`it was called inside the step "${outer.name}"; move it out of that step`);
    }
    checkName("name", name);
    if (this.#names.has(name)) throw new Error("another step has this name; in a loop, put the index in the name");
    const stored = this.history.findMatching(name, type, childCount);
    this.#names.add(name);
    // A step that follows a failure might compensate for concurrent failures too, so a retry must reopen none of them.
    if (this.failedSteps.size > 0) this.#undeliveredFailures.clear();
    this.failedSteps.clear();
    return stored;
  }

  #queueOutcome(step: PendingStep, stored: StoredStep): void {
    const outcome = stored.decodeOutcome();
    const isAbandoned = stored.status === "abandoned";
    const notBefore = isAbandoned ? this.suspension.holdAbandonedStep(stored, this.#scheduler) : undefined;
    if ("error" in outcome && !isAbandoned) this.#undeliveredFailures.add(step.name);
    this.#recorder.reached.add(step.name);
    if (this.finalRun.cause) this.#newWaits = this.#newWaits.filter(({ name }) => name !== step.name);
    this.#scheduler.complete({ step, outcome, order: stored.order, notBefore });
  }

  #holdUntil(order: number): number | undefined {
    this.host.emitted.onPaused(() => this.suspension.mightHaveWork);
    if (!this.#loan.reclaim()) return Infinity;
    if (!this.replay.hasUnreachedOutcomeBefore(order, this.#names)) return undefined;
    return this.suspension.awaitStoredStepUntil(this.#scheduler.activeAt);
  }

  #onDelivered(delivery: Delivery): void {
    const { name } = delivery.step;
    this.replay.markDelivered(name, delivery.order);
    this.host.emitted.onDelivered(delivery.order);
    this.#receipts.onDelivered(delivery);
    this.finalRun.onDelivered(delivery);
    this.finalRun.compensations.onDelivered(delivery, this.failedSteps);
    this.#isContended = false;
    if (this.#undeliveredFailures.delete(name)) this.failedSteps.add(name);
  }

  /** Gives up a step, unless the handler has received its outcome. */
  #abandon(step: PendingStep): void {
    const { name } = step;
    const isUnreceived = this.#scheduler.pending.get(name) === step || this.#receipts.hasUnwantedSignal(step);
    if (this.#hasEnded || !isUnreceived) return;

    const action = this.#actions.remove(name);
    step.isAbandoned = true;
    this.#receipts.forget(name);
    this.#outcomes = this.#outcomes.filter((other) => other.name !== name);
    this.#newWaits = this.#newWaits.filter((other) => other.name !== name);
    this.failedSteps.delete(name);
    this.replay.markReplayed(name);
    const isEmpty = step.type === "children" && step.childCount === 0;
    if (this.history.steps.get(name)?.status !== "abandoned" && !isEmpty) {
      this.#abandonments.push(encodeAbandonment(step, action?.elapsedMs));
    }
    action?.discard();
    this.#scheduler.reject(step, abandonedError(name));
  }

  /** Decides the attempt's outcome, unless the run has already ended. */
  #interrupt(interruption: Interruption): void {
    if (this.#hasEnded) return;
    this.interruption = interruption;
    this.end();
  }

  #onStepInterrupted(cause: unknown): void {
    if (!this.#hasEnded && this.#actions.retrying.size > 0) {
      const delayed = new Set(this.#actions.delayedNames);
      const pending = [...this.#scheduler.pending.keys()];
      this.#interruptedSteps = pending.filter((name) => !delayed.has(name) && !this.history.steps.get(name)?.isOpen);
    }
    this.#interrupt({ cause });
  }

  /** A shutdown is no reason to interrupt a run that can still suspend. */
  #interruptIfAborted(): void {
    const cause = this.host.abortReason();
    if (cause && !(cause.cause === "shutdown" && this.host.isStopping())) this.#interrupt({ cause });
  }

  #failPermanently(name: string, error: unknown): void {
    this.#interrupt({ cause: new PermanentError(`cannot complete step "${String(name)}": ${messageOf(error)}`) });
  }

  #rejectAfterEnd(step: PendingStep): Promise<unknown> {
    this.#callsAfterEnd += 1;
    if (this.#callsAfterEnd > MAX_CALLS_AFTER_END) {
      this.host.abandonHandler();
    } else {
      this.#scheduler.add(step);
      this.end();
    }
    return step.promise;
  }

  async #prepareChildren(step: PendingStep, requests: JobRequest[]): Promise<void> {
    this.#childrenInPreparation += 1;
    try {
      const specs = await this.host.encodeJobs(requests);
      if (step.position === undefined) this.#newWaits.push(encodeChildren(step.name, specs));
    } catch (cause) {
      if (!hasCode(cause, "invalid", "too_large")) this.#interrupt({ cause });
      // An invalid payload can come from data, so the handler gets the chance to compensate.
      else if (step.position === undefined) this.#newWaits.push(encodeFailure(step, failureOf(cause)));
    }
    this.#childrenInPreparation -= 1;
    this.#scheduler.scheduleTurn();
  }

  async #applyRecord(page: WireStepPage | undefined): Promise<void> {
    try {
      const changed = this.#recorder.applyChanges(await this.#recorder.readChanges(page));
      // The handler may end before it receives an error, as with `Promise.all`. One retry must reopen all such steps.
      for (const { name, type, status } of changed) {
        const isWanted = this.#hasEnded || this.#scheduler.pending.has(name);
        if (type === "run" && status === "error" && isWanted) this.failedSteps.add(name);
      }
      this.#applyChanges(changed);
      for (const name of this.#recorder.receipt?.read ?? []) this.#receipts.forget(name);
    } catch (cause) {
      this.#interrupt({ cause: this.host.abortReason() ?? cause });
    }
    this.#recorder.inFlight = undefined;
    this.#scheduler.scheduleTurn();
  }

  /** The result of a call in flight could be older than these pages, so it goes first, and the next poll repeats them. */
  #onPolled(pages: WireStepPage[] | undefined): void {
    if (pages && !this.#recorder.inFlight) {
      this.#isContended = pages[0]?.contended === true;
      this.#applyChanges(this.history.apply(pages));
    }
    this.#scheduler.scheduleTurn();
  }

  #applyChanges(changed: StoredStep[]): void {
    if (changed.some(({ type }) => type !== "run")) this.host.restartTimeLimit();
    for (const stored of changed) {
      this.#receipts.onChanged(stored);
      const step = this.#scheduler.pending.get(stored.name);
      if (step && !stored.isOpen) this.#queueOutcome(step, stored);
    }
  }

  #advance(): void {
    this.#enforceGracePeriod();
    this.host.emitted.onPaused(() => this.suspension.mightHaveWork);
    const isCatchingUp = !this.#hasEnded && this.finalRun.heldCount > 0 && this.#advanceHeldSteps();
    if (!this.#hasEnded) this.#scheduler.wakeUpAt(this.#actions.endBackoffs());
    const hadUnstarted = this.#actions.hasUnstarted;
    if (hadUnstarted && this.#canBeginSteps) this.host.emitted.flush();
    const lacksSlot = (hadUnstarted || this.#scheduler.hasDeliveries) && !this.#loan.reclaim();
    if (hadUnstarted || lacksSlot) this.#interruptIfAborted();
    const unannounced = !lacksSlot && this.#canBeginSteps && !this.host.isStopping() ? this.#actions.start() : [];
    if (this.#recorder.inFlight) return;
    // The cluster can reject a wait, which must not discard a finished step. So each type of change has its own call.
    if (this.#abandonments.length > 0 && (this.#scheduler.pending.size > 0 || this.#onDrained)) {
      return this.#record(takeCall(this.#abandonments), []);
    }
    if (this.#outcomes.length > 0 || unannounced.length > 0) return this.#record(takeCall(this.#outcomes), unannounced);
    const isBusy = this.#actions.hasRunning || this.#childrenInPreparation > 0;
    if (!this.#hasEnded) this.#advanceWaits(isBusy || isCatchingUp);
    else if (!isBusy) this.#onDrained?.();
    if (this.#recorder.inFlight) return;

    // A step that ends before the next turn needs no timer for its announcement.
    if (hadUnstarted && !this.#actions.hasUnstarted) this.#scheduler.scheduleTurn();
    else this.#announceSlowActions();
  }

  /** Returns whether the held steps need another turn, so that the run must not suspend. */
  #advanceHeldSteps(): boolean {
    const { finalRun } = this;
    if (finalRun.isBehind) {
      const isBusy = this.#actions.hasRunning || this.#actions.hasUnstarted || this.#outcomes.length > 0;
      if (isBusy || this.#scheduler.hasDeliveries || this.#recorder.inFlight) return !this.host.isStopping();
      const checkAt = this.suspension.awaitStoredStepUntil(this.#scheduler.activeAt);
      if (checkAt !== undefined) this.#scheduler.wakeUpAt(checkAt);
      if (checkAt !== undefined) return true;

      for (const held of finalRun.takeAddedSteps()) this.#beginHeldStep(held, { compensation: true });
      if (this.#scheduler.pending.size > finalRun.heldCount) return false;
      if (!finalRun.canSkipRemovedSteps) this.#interrupt({ cause: finalRun.failure() });
    }
    if (!this.#hasEnded) finalRun.takeDelayedSteps().forEach((held) => this.#beginHeldStep(held, {}));
    if (!this.#hasEnded) this.#newWaits.push(...finalRun.failHeldSteps());
    this.#scheduler.wakeUpAt(finalRun.compensations.waitsUntil);
    return finalRun.compensations.waitsUntil < Infinity && !this.host.isStopping();
  }

  /** An added step leads to the compensation, so `marks` gives it the same retries and the same protection. */
  #beginHeldStep({ step, options, begin }: HeldStep, marks: StepOptions): void {
    if (marks.compensation) this.#receipts.compensations.add(step.name);
    try {
      if (!this.history.steps.has(step.name)) begin(step, { ...options, ...marks });
    } catch (error) {
      this.#failPermanently(step.name, error);
    }
  }

  /** JavaScript cannot terminate a step, but a step that hangs must not delay the next attempt or the compensation. */
  #enforceGracePeriod(): void {
    if (!this.#actions.hasRunning) return;
    if (monotonicNow() < this.#graceEndsAt) return this.#scheduler.wakeUpAt(this.#graceEndsAt);
    this.#actions.discardStarted();
    this.#interruptIfAborted();
  }

  #announceSlowActions(): void {
    const dueAt = this.#actions.announcementDueAt;
    if (monotonicNow() >= dueAt) this.#record([], []);
    else this.#scheduler.wakeUpAt(dueAt);
  }

  #record(steps: EncodedStep[], unannounced: StepAction[]): void {
    const running = [...this.#actions.announced, ...unannounced];
    this.#recorder.record(steps, running, this.#receipt(steps, running));
  }

  /** An idle run's suspension ignores a possible slower branch, because each such replay would otherwise repeat values. */
  #receipt(steps: EncodedStep[], running: StepAction[], isIdle = false): WireReceipt {
    // Work outside steps can still log a line for an outcome, and a replay must not silence that line.
    this.host.emitted.flush();
    const mightEmitMore = this.suspension.mightHaveWork || (!isIdle && this.host.work.mightHaveSlowerBranch());
    if (!mightEmitMore) this.#receipts.markReacted(this.host.emitted.count);

    const compensating = running.some(({ options }) => options.compensation);
    const withdrawn = this.#receipts.withdrawWaitsFor(steps);
    const waits = steps.filter((step) => !step.hasOutcome).map((step) => step.name);
    const compensations = waits.filter((name) => this.#receipts.compensations.has(name));
    return Object.assign(this.#receipts.toReceipt(), { withdrawn, compensating, compensations });
  }

  /** Opens and follows the waits, or suspends the run. */
  #advanceWaits(isBusy: boolean): void {
    // After a recall, a new wait is the boundary at which the cancellation arrives.
    const isHolding = this.#scheduler.hasDeliveries || (this.#newWaits.length > 0 && this.host.isRecalled());
    const hasStepForNextRun = this.#actions.hasUnstarted || isHolding || this.#newWaits.some((wait) => wait.hasOutcome);
    if ((this.host.isStopping() || this.#loan.isOverdue) && !isBusy && hasStepForNextRun)
      return this.#suspend([], true);
    const waits = isHolding ? [] : takeCall(this.#newWaits);
    const isAwaited = this.#scheduler.hasAwaitedStep;
    const isBlocked = isAwaited && !isBusy && !hasStepForNextRun && this.#newWaits.length === 0;
    if (isBlocked) this.#interruptIfAborted();
    if (this.#hasEnded) return;
    const action = isBlocked ? this.#decideWhileBlocked(waits) : undefined;
    if (action?.type === "suspend") {
      if (action.warning) this.host.log(action.warning);
      return this.#suspend(waits, action.resume);
    }
    if (waits.length > 0) return this.#record(waits, []);
    if (action) this.#scheduler.wakeUpAt(action.until);
    if (action?.type === "work") this.#loan.lendWhenDue();
    if ((isAwaited || isBusy) && this.history.hasOpen(this.#scheduler.pending.keys())) {
      if (action?.type === "linger") this.#follower.follow(this.host.contendedQueues(), 0);
      else this.#follower.follow(undefined, isBusy ? 0 : this.host.slots.pollPauseMs);
    }
  }

  #decideWhileBlocked(newWaits: EncodedStep[]): BlockedAction {
    const isLongDelay = findLongDelays(newWaits, this.history, this.#actions);
    return this.suspension.decide({
      activeAt: this.#scheduler.activeAt,
      isWorthLingering: !this.#isContended && ![...this.#scheduler.pending.values()].every(isLongDelay),
      hasUnreachedOutcome: this.replay.hasUnreachedOutcomeBefore(Infinity, this.#names),
    });
  }

  #suspend(waits: EncodedStep[], resume: boolean): void {
    if (!resume) this.#receipts.markReacted(0);
    const backoff = this.#actions.delayedNames;
    const progress = this.#receipt(waits, [], !resume);
    const receipt = { ...progress, held: this.#receipts.heldWaits, backoff };
    this.#interrupt({ outcome: { type: "suspension", ...this.#recorder.toCall(waits, receipt), resume } });
  }
}
