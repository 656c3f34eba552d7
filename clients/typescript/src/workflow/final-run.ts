/**
 * Decides which steps receive the cause of a final run, which must not arrive before the replay has caught up.
 *
 * After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay
 * is behind, such steps are held, as they are before a stored cancellation. A new step looks the same whether it
 * precedes the history or follows a removed wait, so it never starts in a canceled job.
 */

import type { Grant } from "../wire.js";
import type { StepOptions } from "../worker/handler.js";
import { PermanentError } from "../worker/outcomes.js";
import { type EncodedStep, encodeFailure } from "./encode.js";
import { listSteps, StepCanceledError } from "./errors.js";
import type { StepHistory } from "./history.js";
import type { Delivery, PendingStep } from "./scheduler.js";

/** Begins a step that has to run or open. */
export type Begin = (step: PendingStep, options: StepOptions) => void;

export interface HeldStep {
  step: PendingStep;
  options: StepOptions;
  begin: Begin;
}

export class FinalRun {
  /** Set until the handler has received the failure of one of the steps in `#failing`. */
  cause: Grant["job"]["final_run"];
  #hasReachedInterruption = false;
  #hasReceivedCancellation = false;
  readonly #isFinal: boolean;
  readonly #failing = new Set<string>();
  #held: HeldStep[] = [];
  readonly #interrupted: readonly string[] | undefined;
  /** The stored outcomes whose steps the handler has not called, and the newest of all stored outcomes. */
  readonly #unreached: Set<string>;
  readonly #last: string[];
  /** The uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped. */
  readonly #landmarks: Set<string>;
  /** The steps that have a stored cancellation, until the handler calls one of them. */
  #cancellations: string[];
  readonly #failures: string[];
  /** The step with the cancellation, until the handler calls another. */
  #unanswered: PendingStep | undefined;

  constructor({ job, replay }: Grant, history: StepHistory) {
    this.cause = job.final_run;
    this.#isFinal = Boolean(job.final_run);
    this.#interrupted = replay?.interrupted;
    const steps = [...history.steps.values()];
    this.#cancellations = steps.filter((step) => step.isCancellation).map((step) => step.name);
    this.#failures = steps.filter((step) => step.hasFailed).map((step) => step.name);
    // A sleep or a signal that no handler has received has had no effect.
    const outcomes = (this.cause || this.#failures.length > 0 ? steps : [])
      .filter((step) => !step.isOpen && !step.isCancellation)
      .filter(({ type, order }) => type === "run" || type === "children" || order < (replay?.received ?? Infinity))
      .sort((a, b) => a.order - b.order)
      .map((step) => step.name);
    this.#unreached = new Set(outcomes);
    this.#last = outcomes.slice(-1);
    this.#landmarks = new Set(this.cause ? [...this.#last, ...(this.#interrupted ?? [])] : []);
  }

  get #awaitsCancellation(): boolean {
    return this.#cancellations.length > 0;
  }

  get isBehind(): boolean {
    return this.#awaitsCancellation || (this.#unreached.size > 0 && this.#landmarks.size > 0);
  }

  get canSkipRemovedSteps(): boolean {
    return this.#hasReachedInterruption && !this.#awaitsCancellation;
  }

  get heldCount(): number {
    this.#held = this.#held.filter(({ step }) => step.position === undefined);
    return this.#held.length;
  }

  hasSkippedCompensation(isSuccess: boolean): boolean {
    if (this.#awaitsCancellation) return isSuccess;
    return this.#unanswered?.isAwaited === true && this.#last.some((name) => this.#unreached.has(name));
  }

  /** Names the skipped steps of a handler that has ended. Only its author knows whether they had to be undone. */
  warning(isSuccess: boolean): string | undefined {
    const hasSkippedFailure = isSuccess && this.#failures.some((name) => this.#unreached.has(name));
    if (this.#unreached.size === 0 || !(this.#hasReceivedCancellation || hasSkippedFailure)) return undefined;
    return `the handler ended without calling the finished steps ${listSteps([...this.#unreached])}; check their effects`;
  }

  /** A compensation must still run, unless its own code may have used up the job's attempts. */
  appliesTo({ type }: PendingStep, { compensation }: StepOptions): boolean {
    if (this.#awaitsCancellation && !compensation) return true;
    return this.cause !== undefined && !(compensation && (type !== "run" || this.cause.reason === "canceled"));
  }

  onCalled(name: string): void {
    this.#unreached.delete(name);
    this.#landmarks.delete(name);
    if (this.#interrupted?.includes(name)) this.#hasReachedInterruption = true;
    if (this.#cancellations.includes(name)) this.#cancellations = [];
    this.#unanswered = undefined;
  }

  onDelivered({ step, outcome }: Delivery): void {
    if (!("error" in outcome)) return;
    if (outcome.error instanceof StepCanceledError) {
      this.#hasReceivedCancellation = true;
      this.#unanswered = step;
    }
    // A wait can end in the usual way just before its failure is recorded.
    if (this.#failing.has(step.name) && outcome.error.reason === this.cause?.reason) this.cause = undefined;
  }

  hold(step: HeldStep): void {
    this.#held.push(step);
  }

  /** Removes and returns the held steps that a deploy has added. A wait for a signal never counts: it might never end. */
  takeAddedSteps(): HeldStep[] {
    if (this.cause?.reason === "canceled" || this.#awaitsCancellation) return [];
    const isAdded = ({ step: { name, type }, options }: HeldStep): boolean =>
      this.#interrupted
        ? type !== "signal" && !this.#interrupted.includes(name)
        : type === "run" && options.retries === undefined;
    const added = this.#held.filter(isAdded);
    this.#held = this.#held.filter((held) => !isAdded(held));
    return added;
  }

  /** Removes and returns the steps that were held only until the handler had called its stored cancellation. */
  takeDelayedSteps(): HeldStep[] {
    return this.#isFinal ? [] : this.#held.splice(0);
  }

  /** Ends the wait for the stored steps, and returns the failures of the held steps. */
  failHeldSteps(): EncodedStep[] {
    const { cause } = this;
    this.#landmarks.clear();
    return this.#held.splice(0).flatMap(({ step }) => {
      this.#failing.add(step.name);
      const isPending = cause !== undefined && step.position === undefined;
      return isPending ? [encodeFailure(step, { error: cause.error, reason: cause.reason })] : [];
    });
  }

  failure(): PermanentError {
    const cause = `the handler has not reached the finished steps ${listSteps([...this.#cancellations, ...this.#unreached])}`;
    return new PermanentError(`cannot compensate: ${cause}; deploy code that calls them, and retry the job`);
  }
}
