/**
 * Decides which steps receive the cause of a final run, which must not arrive before the replay has caught up.
 *
 * After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay
 * is behind, such steps are held, as they are before the failure for which the handler is compensating. A new step
 * looks the same whether it precedes the history or follows a removed wait, so it never starts in a canceled job. A
 * compensation is held until the children and the code of other steps have ended.
 */

import type { Grant } from "../wire.js";
import type { StepOptions } from "../worker/handler.js";
import { PermanentError } from "../worker/outcomes.js";
import { CompensationOrder } from "./compensations.js";
import { type EncodedStep, encodeFailure } from "./encode.js";
import { listSteps, StepCanceledError } from "./errors.js";
import type { StepHistory } from "./history.js";
import type { WorkflowHost } from "./host.js";
import type { Delivery, PendingStep } from "./scheduler.js";

/** Begins a step that has to run or open. */
export type Begin = (step: PendingStep, options: StepOptions) => void;

export interface HeldStep {
  step: PendingStep;
  options: StepOptions;
  begin: Begin;
  /** The cause that the step fails with, instead of beginning. */
  cause: Grant["job"]["final_run"];
}

export class FinalRun {
  /** Set until the handler has received the failure of one of the steps in `#failing`. */
  cause: Grant["job"]["final_run"];
  readonly compensations: CompensationOrder;
  #hasReachedInterruption = false;
  readonly #failing = new Set<string>();
  #held: HeldStep[] = [];
  readonly #interrupted: readonly string[] | undefined;
  /** The stored outcomes whose steps the handler has not called, and the newest of all stored outcomes. */
  readonly #unreached: Set<string>;
  readonly #last: string[];
  /** The uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped. */
  readonly #landmarks: Set<string>;
  /** The failed steps for which the handler is compensating, until it calls one of them. */
  #causes: string[];
  #hasReceivedCancellation = false;
  /** The step with the cancellation, until the handler calls another. */
  #unanswered: PendingStep | undefined;
  /** The steps whose children might still do the work that a compensation would undo, until they have settled. */
  readonly #childSteps = new Set<PendingStep>();

  constructor(host: WorkflowHost, history: StepHistory) {
    const { job, replay } = host.grant;
    this.compensations = new CompensationOrder(host);
    this.cause = job.final_run;
    this.#interrupted = replay.interrupted;

    const steps = [...history.steps.values()];
    this.#causes = steps.filter((step) => step.isCancellation).map((step) => step.name);
    if (!this.#awaitsCause && replay.compensates_for) this.#causes = [replay.compensates_for];

    // A sleep or a signal that no handler has received has had no effect.
    const outcomes = (this.cause || this.#awaitsCause ? steps : [])
      .filter((step) => !step.isOpen && !step.isCancellation)
      .filter(({ type, order }) => type === "run" || type === "children" || order < (replay.received ?? Infinity))
      .sort((a, b) => a.order - b.order)
      .map((step) => step.name);
    this.#unreached = new Set(outcomes);
    this.#last = outcomes.slice(-1);
    this.#landmarks = new Set(this.cause ? [...this.#last, ...(this.#interrupted ?? [])] : []);
  }

  get #awaitsCause(): boolean {
    return this.#causes.length > 0;
  }

  get isBehind(): boolean {
    return this.#awaitsCause || (this.#unreached.size > 0 && this.#landmarks.size > 0);
  }

  get canSkipRemovedSteps(): boolean {
    return this.#hasReachedInterruption && !this.#awaitsCause;
  }

  get heldCount(): number {
    this.#held = this.#held.filter(({ step }) => step.position === undefined);
    return this.#held.length;
  }

  hasSkippedCompensation(isSuccess: boolean): boolean {
    if (this.#awaitsCause) return isSuccess;
    return this.#unanswered?.isAwaited === true && this.#last.some((name) => this.#unreached.has(name));
  }

  /** Names the steps that a canceled handler has skipped. Only its author knows whether they had to be undone. */
  warning(): string | undefined {
    if (this.#unreached.size === 0 || !this.#hasReceivedCancellation) return undefined;
    return `the handler ended without calling the finished steps ${listSteps([...this.#unreached])}; check their effects`;
  }

  onCalled(step: PendingStep, options: StepOptions): void {
    const { name } = step;
    this.compensations.onCalled(step, options);
    this.#unreached.delete(name);
    this.#landmarks.delete(name);
    if (this.#interrupted?.includes(name)) this.#hasReachedInterruption = true;
    if (this.#causes.includes(name)) this.#causes = [];
    this.#unanswered = undefined;
  }

  onDelivered({ step, outcome }: Delivery): void {
    this.#childSteps.delete(step);
    if (!("error" in outcome)) return;
    if (outcome.error instanceof StepCanceledError) {
      this.#hasReceivedCancellation = true;
      this.#unanswered = step;
    }
    // A wait can end in the usual way just before its failure is recorded.
    if (this.#failing.has(step.name) && outcome.error.reason === this.cause?.reason) this.cause = undefined;
  }

  /** Holds a step without an outcome, unless it can begin now. */
  tryHold(step: PendingStep, options: StepOptions, begin: Begin): boolean {
    // A compensation must still run, unless its own code may have used up the job's attempts.
    const isSpared = options.compensation && (step.type !== "run" || this.cause?.reason === "canceled");
    const held = { step, options, begin, cause: isSpared ? undefined : this.cause };
    if (step.childCount > 0 && !options.compensation && !held.cause) this.#childSteps.add(step);

    const isHeld = !this.#canBegin(held);
    if (isHeld) this.#held.push(held);
    return isHeld;
  }

  /** Removes and returns the held steps that a deploy has added. A wait for a signal never counts: it might never end. */
  takeAddedSteps(): HeldStep[] {
    if (this.cause?.reason === "canceled" || this.#awaitsCause) return [];
    const isAdded = ({ step: { name, type }, options }: HeldStep): boolean =>
      this.#interrupted
        ? type !== "signal" && !this.#interrupted.includes(name)
        : type === "run" && options.retries === undefined;
    return this.#take(isAdded);
  }

  /** Removes and returns the held steps that can begin by now. */
  takeDelayedSteps(): HeldStep[] {
    return this.#take((held) => this.#canBegin(held));
  }

  /** Ends the wait for the stored steps, and returns the failures of the held steps. */
  failHeldSteps(): EncodedStep[] {
    this.#landmarks.clear();
    return this.#take((held) => held.cause !== undefined).flatMap(({ step, cause }) => {
      this.#failing.add(step.name);
      const isPending = cause !== undefined && step.position === undefined;
      return isPending ? [encodeFailure(step, { error: cause.error, reason: cause.reason })] : [];
    });
  }

  failure(): PermanentError {
    const names = listSteps([...new Set([...this.#causes, ...this.#unreached])]);
    const cause = `the handler has not reached the finished steps ${names}`;
    const hint = "deploy code that calls them before any new step, and retry the job";
    return new PermanentError(`cannot compensate: ${cause}; ${hint}`);
  }

  #canBegin({ options, cause }: HeldStep): boolean {
    if (cause) return false;
    if (!options.compensation) return !this.#awaitsCause;
    // No unmarked step starts while the replay is behind.
    if (!this.isBehind && this.compensations.mustWait()) return false;
    for (const step of this.#childSteps) if (step.position === undefined) return false;
    return true;
  }

  #take(isSelected: (held: HeldStep) => boolean): HeldStep[] {
    const selected = this.#held.filter(isSelected);
    this.#held = this.#held.filter((held) => !isSelected(held));
    return selected;
  }
}
