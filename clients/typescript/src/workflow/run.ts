/**
 * One run of a workflow: replays the stored steps, runs and records new steps, and suspends the job.
 *
 * A handler receives every outcome from the history, even that of a step that has just run, so the first run cannot
 * differ from a replay. Step calls and events only change the queues below. `#advance` acts on those queues whenever
 * the handler has no outcome to receive.
 *
 * No step begins until the handler has called all required steps of its history. In an undo run or a check, no step
 * begins at all: the replay only supplies the undos.
 */

import { AsyncResource } from "node:async_hooks";
import type { JobRequest } from "../definition.js";
import { messageOf } from "../errors.js";
import { currentOwner, outsideHandler } from "../scope.js";
import { monotonicNow } from "../timers.js";
import { errorFromWire, type Grant, type WireError, type WireReceipt, type WireStepPage } from "../wire.js";
import { invalidatesResult, type JobAbortedError } from "../worker/outcomes.js";
import { StepAction } from "./action.js";
import { StepActions } from "./actions.js";
import { StepCalls, type StepRequest } from "./calls.js";
import { withoutDefaults } from "./continuation.js";
import { checkCall, type EncodedStep, encodeOutcome, RESERVED_NAME, takeCall } from "./encode.js";
import { abandonedError, isCausedBy, RunEndedError, StepFailedError } from "./errors.js";
import { WaitFollower } from "./follower.js";
import { decodeOutcome, type StepHistory, type StoredStep } from "./history.js";
import type { Interruption, WorkflowHost } from "./host.js";
import { Leftovers } from "./leftovers.js";
import { SlotLoan } from "./lending.js";
import { PassiveReplay } from "./passive-replay.js";
import { parseEntrants, runRace } from "./race.js";
import { ReceiptTracker } from "./receipts.js";
import { StepRecorder } from "./recorder.js";
import { outcomeOfRejectedSteps } from "./rejection.js";
import { ReplayProgress } from "./replay.js";
import * as rules from "./rules.js";
import { type Delivery, type PendingStep, StepScheduler } from "./scheduler.js";
import { type BlockedAction, LINGER_MS, SuspensionRule, WORK_POLL_MS } from "./suspension.js";
import { Undos } from "./undos.js";

/** A handler that catches errors in a loop never unwinds, so its steps eventually stop settling. */
const MAX_CALLS_AFTER_END = 100;
/** Stands for a call that is no step, and that has ended the run. */
const NO_STEP = { name: "", type: "run", childCount: 0 } as const;

export class WorkflowRun {
  interruption: Interruption | undefined;
  readonly replay: ReplayProgress;
  readonly suspension: SuspensionRule;
  readonly calls: StepCalls;
  readonly undos: Undos;
  readonly scheduler: StepScheduler;
  readonly actions: StepActions;
  readonly leftovers: Leftovers;
  /** Set in an undo run and in a check. */
  readonly passive: PassiveReplay | undefined;
  /** The failed steps after which no other step has started. */
  readonly failedSteps = new Set<string>();
  /** The failures that will join `failedSteps` when the handler receives them. */
  readonly #undeliveredFailures = new Set<string>();
  readonly #recorder: StepRecorder;
  readonly #follower: WaitFollower;
  readonly #loan: SlotLoan;
  readonly #receipts: ReceiptTracker;
  /** The latest wait for each signal. */
  readonly #signalWaits = new Map<string, PendingStep>();
  /** Begins the steps that the handler has called while the replay was behind. */
  readonly #held: (() => void)[] = [];
  /** The cause of a final run, until the handler has received it from one of the steps in `#failing`. */
  #finalCause: Grant["job"]["final_run"];
  readonly #failing = new Set<string>();
  /** The steps that no call has sent yet. The failures of a final run count as waits, because they begin like waits. */
  #abandonments: EncodedStep[] = [];
  #newWaits: EncodedStep[] = [];
  #childrenInPreparation = 0;
  /** If a step's error has ended the run: the steps that were pending then, except for open waits and backoffs. */
  #interruptedSteps: string[] | undefined;
  /** Whether the latest poll has found another job that needs the slot. */
  #isContended = false;
  #hasEnded = false;
  /** Created on first use, because most runs end without a pending step, and a stack trace is costly. */
  #endError: RunEndedError | undefined;
  #callsAfterEnd = 0;
  #onDrained: (() => void) | undefined;

  constructor(
    private readonly host: WorkflowHost,
    private readonly history: StepHistory,
  ) {
    const { job, replay } = host.grant;
    this.#finalCause = job.final_run;
    this.calls = new StepCalls(this, host);
    this.leftovers = new Leftovers(this, host);
    this.undos = new Undos(history, replay.undoing && !host.session.isCheck ? this : undefined);
    this.#recorder = new StepRecorder(host, history);
    this.#follower = new WaitFollower(history, host.readReplay, (pages) => this.#onPolled(pages));
    this.replay = new ReplayProgress(history, replay);
    this.#receipts = new ReceiptTracker(replay);
    this.suspension = new SuspensionRule(host);
    this.scheduler = new StepScheduler(host.work, {
      holdUntil: (delivery) => this.#holdUntil(delivery),
      onDelivered: (delivery) => this.#onDelivered(delivery),
      hasStepToStart: () => this.actions.hasUnstarted,
      onIdle: () => this.#advance(),
    });
    this.actions = new StepActions(host, this.#recorder, this.scheduler, (cause) => this.#onStepInterrupted(cause));
    this.#loan = new SlotLoan(host, this.scheduler);
    this.passive = replay.undoing || host.session.isCheck ? new PassiveReplay(this) : undefined;
  }

  /** The action of this run whose code is the caller. */
  get currentAction(): StepAction | undefined {
    const owner = currentOwner();
    return owner instanceof StepAction && owner.owner === this ? owner : undefined;
  }

  /** Whether the cluster grants a final run if this attempt is the last, and its handler did not raise the error. */
  get earnsFinalRun(): boolean {
    return this.#recorder.hasStoredState && !this.#finalCause && !this.passive;
  }

  /** Replays the step if it has an outcome, and otherwise begins it. */
  call(request: StepRequest): Promise<unknown> {
    const outer = this.currentAction;
    return outsideHandler(() => {
      this.#interruptIfAborted();
      const step = this.scheduler.create(request);
      if (!this.#hasEnded) this.#guard(step, outer, () => this.#accept(step, request, outer));
      else if (!this.history.steps.get(step.name)?.isOpen) this.suspension.onLateProgress();
      return this.#hasEnded && step.position === undefined ? this.#rejectAfterEnd(step) : step.promise;
    });
  }

  race(steps: unknown): Promise<unknown> {
    const outer = this.currentAction;
    return outsideHandler(() => {
      try {
        const entrants = parseEntrants(steps);
        // The loser of an earlier run stays a loser, even if a retry has reopened the winner.
        for (const { step } of entrants) if (this.replay.required.delete(step.name)) this.#abandon(step);
        this.#releaseHeldSteps();
        return runRace(entrants, (step) => this.#abandon(step));
      } catch (error) {
        this.#refuse(`cannot race the steps: ${messageOf(error)}`, outer);
        return this.#rejectAfterEnd(this.scheduler.create(NO_STEP));
      }
    });
  }

  /** Ends the run itself, so that neither a missing `return` nor a `catch` can prevent the continuation. */
  continueAs(request: JobRequest): Promise<unknown> {
    const { host, currentAction: outer } = this;
    return outsideHandler(() => {
      const received = outer ? undefined : this.leftovers.receive();
      if (received) return received.then(() => this.continueAs(request));

      const abortReason = host.abortReason();
      if (this.#hasEnded) this.suspension.onLateProgress();
      else if (invalidatesResult(abortReason)) this.#interrupt({ cause: abortReason });
      else if (outer) this.#refuse(`cannot continue: move the call out of the step "${outer.name}"`, outer);
      else if (this.passive) this.passive.onHandlerEnded();
      else this.checkSuccess("continue as a new job");

      if (!this.#hasEnded && !this.passive) {
        const continuation = host.encodeJobs([withoutDefaults(request, host.grant)]).then((specs) => specs.join());
        // The attempt awaits the spec only after the handler has unwound.
        continuation.catch(() => undefined);
        this.replay.end();
        this.#interrupt({ continuation });
      }
      return this.#rejectAfterEnd(this.scheduler.create(NO_STEP));
    });
  }

  /** Ends the run as diverged, unless the handler has repeated its history. */
  checkHistory(state = "has ended"): void {
    if (this.replay.isBehind) this.#interrupt(rules.skippedSteps(this.replay.required, state));
  }

  /** Ends the run as if the handler had thrown the error of one of its other branches. */
  failWithUncaught(cause: unknown): void {
    if (isCausedBy(StepFailedError, cause)) this.checkHistory();
    this.#interrupt({ cause, isUncaught: true });
  }

  /** Ends the run unless the job can succeed now. */
  checkSuccess(action: string): void {
    this.checkHistory();
    const problem = rules.findUnfinished(this.scheduler.pending.values());
    if (problem) this.#refuse(`cannot ${action}: ${problem}`);
  }

  /** Throws if a replay would repeat, or is repeating, the submission or signal that the handler's own code is sending. */
  checkSubmission(): void {
    const isRepeated = this.replay.uncalled.size > 0 && rules.hasWait(this.history.steps.values());
    const isUnsafe = isRepeated || rules.hasWait(this.scheduler.pending.values());
    if (!isUnsafe && !this.passive && this.interruption?.outcome?.type !== "suspension") return;

    if (this.#hasEnded) this.suspension.onLateProgress();
    else if (isUnsafe) this.#refuse(rules.REPEATED_SUBMISSION);
    this.host.scope.expectRejections();
    throw new RunEndedError(rules.misuse(rules.REPEATED_SUBMISSION));
  }

  /** Returns the receipt for the `finish` call. */
  finalReceipt(isFailure: boolean): WireReceipt {
    const receipt = this.#receipt();
    if (!isFailure) return receipt;

    const { retrying, delayedNames: backoff } = this.actions;
    if (!this.#interruptedSteps) return { ...receipt, backoff };
    const resume = this.#interruptedSteps.some((name) => !retrying.has(name)) || this.suspension.mightHaveWork;
    return { ...receipt, backoff, retrying: [...retrying], resume };
  }

  /** Returns the stored steps that have gained an undo. Code that might still diverge must leave no trace. */
  takeNewUndos(): string[] {
    return this.replay.isBehind && !this.passive?.isOver ? [] : this.undos.undeclared.splice(0);
  }

  onRecorded(error: WireError | undefined, page: WireStepPage | undefined): void {
    if (!error) return void this.#applyRecord(page);
    const outcome = outcomeOfRejectedSteps(error) ?? { type: "release", cause: "interrupted" };
    this.#interrupt({ cause: errorFromWire(error), outcome });
    this.#recorder.inFlight = undefined;
    this.scheduler.scheduleTurn();
  }

  onAborted(reason: JobAbortedError): void {
    this.actions.abortStarted(reason);
    this.scheduler.scheduleTurn();
  }

  /** Unwinds the parts of the handler that await steps. No further step starts. */
  end(): void {
    this.#hasEnded = true;
    this.#newWaits = [];
    this.actions.forgetUnstarted();
    this.#follower.stop();
    if (this.scheduler.pending.size > 0) this.host.scope.expectRejections();
    this.scheduler.rejectAll(() => (this.#endError ??= new RunEndedError(this.interruption?.cause)));
    if (this.passive) this.host.abandonHandler();
  }

  /** Before a success, which drops the undos: waits until the abandonments have committed. */
  async commitAbandonments(): Promise<void> {
    this.actions.undoable.clear();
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
    return !this.scheduler.hasDeliveries && !this.#isAbandoning;
  }

  #drain(): Promise<void> {
    this.scheduler.scheduleTurn();
    return new Promise((resolve) => (this.#onDrained = resolve));
  }

  /** Treats an error of `action` as a misuse of the step. */
  #guard({ name }: PendingStep, outer: StepAction | undefined, action: () => void): void {
    try {
      action();
    } catch (error) {
      this.#refuse(`cannot complete step "${String(name)}": ${messageOf(error)}`, outer);
    }
  }

  /** Fails the job, except that a broken handler must not keep it from undoing its steps. */
  #refuse(message: string, outer?: StepAction): void {
    if (this.host.grant.replay.undoing && !outer) this.passive?.onHandlerEnded(rules.misuse(message));
    else this.#interrupt({ cause: rules.misuse(message) });
  }

  #accept(step: PendingStep, request: StepRequest, outer: StepAction | undefined): void {
    const { name, signal } = step;
    if (outer) {
      outer.calledStep = true;
      throw new Error(`it was called inside the step "${outer.name}"; move it out of that step`);
    }
    checkCall(step, request.options);
    if (this.replay.called.has(name)) throw new Error("another step has this name; in a loop, add the item's ID");

    const stored = this.history.steps.get(name);
    const difference = stored && rules.findDifference(step, stored);
    if (difference) return this.#interrupt(rules.divergence([name], difference));

    // A step that follows a failure might compensate for concurrent failures too, so a retry must reopen none of them.
    if (this.failedSteps.size > 0) this.#undeliveredFailures.clear();
    this.failedSteps.clear();

    if (stored || this.replay.uncalled.has(name)) this.undos.onCalled(name, request.options.undo);
    this.replay.markCalled(name);
    this.scheduler.add(step);
    this.#receipts.onCalled(step);

    const previous = signal === undefined ? undefined : this.#signalWaits.get(signal);
    const rival = previous?.position === undefined ? previous : undefined;
    if (signal !== undefined && stored?.status !== "abandoned") this.#signalWaits.set(signal, step);

    if (step.type === "children" && step.childCount === 0) {
      // Such a step is never stored, and only a fixed position keeps the winner of a race.
      this.scheduler.complete({ step, outcome: { value: [] }, order: -1 });
    } else if (stored?.status === "abandoned") {
      // The replay is behind until a race abandons the step again.
      this.replay.required.add(name);
      this.#recorder.reached.add(name);
    } else if (stored?.hasOutcome) {
      this.#queueOutcome(step, stored);
    } else if (!this.passive) {
      if (stored || this.actions.remainingBackoffMs(name) > 0) this.replay.markReplayed(name);
      const begin = (): void => this.#guard(step, undefined, () => this.#begin(step, request, rival));
      // The call of another branch releases the step, which must keep its own asynchronous context.
      this.#held.push(this.replay.isBehind ? AsyncResource.bind(begin) : begin);
    }
    this.#releaseHeldSteps();
  }

  #releaseHeldSteps(): void {
    if (!this.replay.isBehind) for (const begin of this.#held.splice(0)) begin();
  }

  #begin(step: PendingStep, request: StepRequest, rival: PendingStep | undefined): void {
    const stored = this.history.steps.get(step.name);
    if (step.position !== undefined || stored?.hasOutcome) return;
    if (!stored && this.actions.remainingBackoffMs(step.name) === 0) this.replay.end();

    if (this.#finalCause && !request.isMarker) {
      const { error, reason } = this.#finalCause;
      this.#failing.add(step.name);
      return void this.#newWaits.push(encodeOutcome(step, { error, reason }));
    }
    if (stored?.isOpen) return;
    if (!request.isMarker && RESERVED_NAME.test(step.name)) throw new Error("its name is reserved; rename the step");
    if (step.type !== "run") rules.checkNewWait(rival, this.host.hasSubmitted());

    const work = request.begin();
    if (work instanceof StepAction) this.actions.add(work);
    else if ("json" in work) this.#newWaits.push(work);
    else void this.#prepareChildren(step, work);
  }

  #queueOutcome(step: PendingStep, stored: StoredStep): void {
    if (this.leftovers.received && step.type !== "run" && !this.replay.isBehind) return;
    const outcome = decodeOutcome(stored);
    if ("error" in outcome) this.#undeliveredFailures.add(step.name);
    this.#recorder.reached.add(step.name);
    if (this.#finalCause) this.#newWaits = this.#newWaits.filter(({ name }) => name !== step.name);
    this.scheduler.complete({ step, outcome, order: stored.order });
  }

  #holdUntil({ step, outcome }: Delivery): number | undefined {
    this.host.emitted.onPaused(() => this.suspension.mightHaveWork);
    if (!this.#loan.reclaim()) return Infinity;
    // A failure could unwind the branches that have yet to reach their steps.
    const isEarlyFailure = "error" in outcome && this.replay.isBehind && this.suspension.mightHaveWork;
    if (!isEarlyFailure && !this.replay.hasUnreachedStepBefore(step.name)) return undefined;
    return this.suspension.awaitStoredStepUntil(this.scheduler.activeAt);
  }

  #onDelivered(delivery: Delivery): void {
    const { name } = delivery.step;
    this.replay.markDelivered(name, delivery.order);
    this.host.emitted.onDelivered(delivery.order);
    this.#receipts.onDelivered(delivery);
    this.leftovers.onDelivered(delivery);
    // A wait can end in the usual way just before its failure is recorded.
    const reason = "error" in delivery.outcome ? delivery.outcome.error.reason : undefined;
    if (this.#failing.has(name) && reason === this.#finalCause?.reason) this.#finalCause = undefined;
    this.#isContended = false;
    if (this.#undeliveredFailures.delete(name)) this.failedSteps.add(name);
  }

  /** Gives up a step, unless the handler has received its outcome. */
  #abandon(step: PendingStep): void {
    const { name } = step;
    const isUnreceived = this.scheduler.pending.get(name) === step || this.#receipts.hasUnwantedSignal(step);
    if (this.#hasEnded || !isUnreceived) return;

    const action = this.actions.remove(name);
    step.isAbandoned = true;
    this.#receipts.forget(name);
    this.#newWaits = this.#newWaits.filter((other) => other.name !== name);
    this.failedSteps.delete(name);
    this.replay.markReplayed(name);
    const isEmpty = step.type === "children" && step.childCount === 0;
    if (this.history.steps.get(name)?.status !== "abandoned" && !isEmpty && !this.passive) {
      this.#abandonments.push({ ...encodeOutcome(step, { abandoned: true }, action?.elapsedMs), isAbandonment: true });
    }
    action?.discard();
    this.scheduler.reject(step, abandonedError(name));
  }

  /** Decides the attempt's outcome, unless the run has already ended. */
  #interrupt(interruption: Interruption): void {
    if (this.#hasEnded) return;
    this.interruption = interruption;
    this.end();
  }

  #onStepInterrupted(cause: unknown): void {
    if (!this.#hasEnded && this.actions.retrying.size > 0) {
      const delayed = new Set(this.actions.delayedNames);
      const pending = [...this.scheduler.pending.keys()];
      this.#interruptedSteps = pending.filter((name) => !delayed.has(name) && !this.history.steps.get(name)?.isOpen);
    }
    this.#interrupt({ cause });
  }

  /** A shutdown is no reason to interrupt a run that can still suspend. */
  #interruptIfAborted(): void {
    const cause = this.host.abortReason();
    if (cause && !(cause.cause === "shutdown" && this.host.isStopping())) this.#interrupt({ cause });
  }

  /** An undo run outlasts its handler, so the step then never settles. */
  #rejectAfterEnd(step: PendingStep): Promise<unknown> {
    if (!this.#hasEnded) return step.promise;
    this.#callsAfterEnd += 1;
    if (this.#callsAfterEnd > MAX_CALLS_AFTER_END) {
      this.host.abandonHandler();
    } else {
      this.scheduler.add(step);
      this.end();
    }
    return step.promise;
  }

  async #prepareChildren(step: PendingStep, encoding: Promise<EncodedStep>): Promise<void> {
    this.#childrenInPreparation += 1;
    try {
      const wait = await encoding;
      if (step.position === undefined) this.#newWaits.push(wait);
    } catch (cause) {
      this.#interrupt({ cause });
    }
    this.#childrenInPreparation -= 1;
    this.scheduler.scheduleTurn();
  }

  async #applyRecord(page: WireStepPage | undefined): Promise<void> {
    try {
      const sent = new Map(this.#recorder.inFlight?.map((step) => [step.name, step]));
      const changed = this.history.apply(await this.#recorder.readChanges(page), sent);
      // The handler may end before it receives an error, as with `Promise.all`. One retry must reopen all such steps.
      for (const { name, type, status } of changed.filter(({ name }) => sent.has(name))) {
        const isWanted = this.#hasEnded || this.scheduler.pending.has(name);
        if (type === "run" && status === "error" && isWanted) this.failedSteps.add(name);
      }
      this.#applyChanges(changed);
      for (const name of this.#recorder.receipt?.read ?? []) this.#receipts.forget(name);
    } catch (cause) {
      this.#interrupt({ cause: this.host.abortReason() ?? cause });
    }
    this.#recorder.inFlight = undefined;
    this.scheduler.scheduleTurn();
  }

  /** The result of a call in flight could be older than these pages, so it goes first, and the next poll repeats them. */
  #onPolled(pages: WireStepPage[] | undefined): void {
    if (pages && !this.#recorder.inFlight) {
      this.#isContended = pages[0]?.contended === true;
      this.#applyChanges(this.history.apply(pages));
    }
    this.scheduler.scheduleTurn();
  }

  #applyChanges(changed: StoredStep[]): void {
    if (changed.some(({ type }) => type !== "run")) this.host.restartTimeLimit();
    for (const stored of changed) {
      this.#receipts.onChanged(stored);
      const step = this.scheduler.pending.get(stored.name);
      if (step && stored.hasOutcome) this.#queueOutcome(step, stored);
    }
  }

  #advance(): void {
    if (this.leftovers.tryEnd()) return this.scheduler.scheduleTurn();
    if (this.actions.enforceGracePeriod()) this.#interruptIfAborted();
    this.host.emitted.onPaused(() => this.suspension.mightHaveWork);
    if (!this.#hasEnded) this.scheduler.wakeUpAt(this.actions.endBackoffs());
    const hadUnstarted = this.actions.hasUnstarted;
    if (hadUnstarted && this.#canBeginSteps) this.host.emitted.flush();
    const lacksSlot = (hadUnstarted || this.scheduler.hasDeliveries) && !this.#loan.reclaim();
    if (hadUnstarted || lacksSlot) this.#interruptIfAborted();
    const unannounced = !lacksSlot && this.#canBeginSteps && !this.host.isStopping() ? this.actions.start() : [];
    if (this.#recorder.inFlight) return;
    // The cluster can reject a wait, which must not discard a finished step. So each type of change has its own call.
    const canAbandon = !this.replay.isBehind && (this.scheduler.pending.size > 0 || this.#onDrained);
    if (this.#abandonments.length > 0 && canAbandon) return this.#record(takeCall(this.#abandonments), []);
    const { outcomes } = this.actions;
    if (outcomes.length > 0 || unannounced.length > 0) return this.#record(takeCall(outcomes), unannounced);
    const isBusy = this.actions.hasRunning || this.#childrenInPreparation > 0;
    if (this.#hasEnded && !isBusy) this.#onDrained?.();
    else if (!this.#hasEnded && !this.passive) this.#advanceWaits(isBusy);
    else if (this.passive && !isBusy) this.#advanceUndos(this.passive);
    if (this.#recorder.inFlight) return;

    // A step that ends before the next turn needs no timer for its announcement.
    if (hadUnstarted && !this.actions.hasUnstarted) this.scheduler.scheduleTurn();
    else if (monotonicNow() >= this.actions.announcementDueAt) this.#record([], []);
    else this.scheduler.wakeUpAt(this.actions.announcementDueAt);
  }

  /** Waits for the end of the replay, and then starts one undo at a time. */
  #advanceUndos(passive: PassiveReplay): void {
    const { host, undos } = this;
    const isFinished = undos.remaining?.length === 0 && !this.actions.hasUnstarted;
    if (!isFinished) this.#interruptIfAborted();
    if (!isFinished && this.#loan.mustYield) this.#suspend([], true);
    if (this.#hasEnded || this.actions.hasUnstarted) return;

    if (!passive.isOver && !passive.tryEnd()) {
      if (this.scheduler.hasAwaitedStep) this.#loan.lendWhenDue();
      return this.scheduler.wakeUpAt(monotonicNow() + Math.max(WORK_POLL_MS, host.session.slots.pollPauseMs));
    }
    if (undos.undeclared.length > 0 && !host.session.isCheck) return this.#record([], []);

    const action = undos.takeNext();
    if (!action) return this.#interrupt(passive.conclude(host.grant.replay.undoing === true));
    this.actions.add(action);
    this.scheduler.scheduleTurn();
  }

  #record(steps: EncodedStep[], unannounced: StepAction[]): void {
    const running = [...this.actions.announced, ...unannounced];
    this.#recorder.record(steps, running, this.#receipt(), this.takeNewUndos());
  }

  #receipt(): WireReceipt {
    if (this.passive) return {};
    // Work outside steps can still log a line for an outcome, and a replay must not silence that line.
    this.host.emitted.flush();
    if (!this.suspension.mightHaveWork) this.#receipts.markReacted(this.host.emitted.count);
    return this.#receipts.toReceipt();
  }

  /** Opens and follows the waits, or suspends the run. */
  #advanceWaits(isBusy: boolean): void {
    if (this.leftovers.received) this.#newWaits = this.#newWaits.filter((wait) => wait.hasOutcome);
    // After a recall, a new wait is the boundary at which the cancellation arrives.
    const isHolding = this.scheduler.hasDeliveries || (this.#newWaits.length > 0 && this.host.isRecalled());
    const hasStepForNextRun = this.actions.hasUnstarted || isHolding || this.#newWaits.some((wait) => wait.hasOutcome);
    if (this.#loan.mustYield && !isBusy && hasStepForNextRun) return this.#suspend([], true);
    const waits = isHolding ? [] : takeCall(this.#newWaits);
    const isAwaited = this.scheduler.hasAwaitedStep || this.leftovers.received !== undefined;
    const isBlocked = isAwaited && !isBusy && !hasStepForNextRun && this.#newWaits.length === 0;
    if (isBlocked) this.#interruptIfAborted();
    if (this.#hasEnded) return;
    const action = isBlocked ? this.#decideWhileBlocked(waits) : undefined;
    if (action?.type === "diverge") return this.checkHistory("is waiting");
    if (action?.type === "refuse") return this.#refuse(action.message);
    if (action?.type === "suspend") {
      if (action.warning) this.host.log(action.warning);
      return this.#suspend(waits, action.resume);
    }
    if (waits.length > 0) return this.#record(waits, []);
    if (action) this.scheduler.wakeUpAt(action.until);
    if (action?.type === "work") this.#loan.lendWhenDue();
    if ((isAwaited || isBusy) && this.history.hasOpen(this.scheduler.pending.keys())) {
      if (action?.type === "linger") this.#follower.follow(this.host.session.contendedQueues, 0);
      else this.#follower.follow(undefined, isBusy ? 0 : this.host.session.slots.pollPauseMs);
    }
  }

  #decideWhileBlocked(newWaits: EncodedStep[]): BlockedAction {
    const sleepsMs = new Map(newWaits.map(({ name, sleepMs }) => [name, sleepMs]));
    const sleepMsOf = (name: string): number =>
      sleepsMs.get(name) ?? (this.history.steps.get(name)?.until ?? 0) - Date.now();
    const isLongDelay = ({ name, type }: PendingStep): boolean =>
      (type === "sleep" ? sleepMsOf(name) : this.actions.remainingBackoffMs(name)) > LINGER_MS;
    const isWorthLingering = !this.#isContended && ![...this.scheduler.pending.values()].every(isLongDelay);
    const { activeAt } = this.scheduler;
    return this.suspension.decide({ activeAt, isWorthLingering, isBehind: this.replay.isBehind });
  }

  #suspend(waits: EncodedStep[], resume: boolean): void {
    if (!resume) this.#receipts.markReacted(0);
    const backoff = this.actions.delayedNames;
    const receipt = { ...this.#receipt(), held: this.#receipts.heldWaits, backoff };
    const call = this.#recorder.toCall(waits, receipt, this.takeNewUndos());
    this.#interrupt({ outcome: { type: "suspension", ...call, resume } });
  }
}
