/**
 * Decides which steps receive the cause of a final run, which must not arrive before the replay has caught up.
 *
 * After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay
 * is behind, such steps are held. Once the handler is blocked on them, the new ones run, and the others fail.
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
  hasReachedLandmark = false;
  readonly #failing = new Set<string>();
  #held: HeldStep[] = [];
  readonly #interrupted: readonly string[] | undefined;
  /** The stored outcomes whose steps the handler has not called, and the newest of all stored outcomes. */
  readonly #unreached: Set<string>;
  readonly #last: string[];
  /** The uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped. */
  readonly #landmarks: Set<string>;
  /** The step with the cancellation, until the handler calls another. */
  #unanswered: PendingStep | undefined;

  constructor({ job, replay }: Grant, history: StepHistory) {
    this.cause = job.final_run;
    this.#interrupted = replay?.interrupted;
    const steps = [...history.steps.values()];
    // A sleep or a signal that no handler has received has had no effect.
    const outcomes = (this.cause || steps.some((step) => step.isCancellation) ? steps : [])
      .filter((step) => !step.isOpen && !step.isCancellation)
      .filter(({ type, order }) => type === "run" || type === "children" || order < (replay?.received ?? Infinity))
      .sort((a, b) => a.order - b.order)
      .map((step) => step.name);
    this.#unreached = new Set(outcomes);
    this.#last = outcomes.slice(-1);
    this.#landmarks = new Set([...this.#last, ...(this.#interrupted ?? [])]);
  }

  get isBehind(): boolean {
    return this.#unreached.size > 0 && this.#landmarks.size > 0;
  }

  get heldCount(): number {
    this.#held = this.#held.filter(({ step }) => step.position === undefined);
    return this.#held.length;
  }

  get hasSkippedCompensation(): boolean {
    return this.#unanswered?.isAwaited === true && this.#last.some((name) => this.#unreached.has(name));
  }

  /** A compensation must still run, unless its own code may have used up the job's attempts. */
  appliesTo({ type }: PendingStep, { compensation }: StepOptions): boolean {
    return this.cause !== undefined && !(compensation && (type !== "run" || this.cause.reason === "canceled"));
  }

  onCalled(name: string): void {
    this.#unreached.delete(name);
    if (this.#landmarks.delete(name)) this.hasReachedLandmark = true;
    this.#unanswered = undefined;
  }

  onDelivered({ step, outcome }: Delivery): void {
    if (!("error" in outcome)) return;
    if (outcome.error instanceof StepCanceledError) this.#unanswered = step;
    // A wait can end in the usual way just before its failure is recorded.
    if (this.#failing.has(step.name) && outcome.error.reason === this.cause?.reason) this.cause = undefined;
  }

  hold(step: HeldStep): void {
    this.#held.push(step);
  }

  /** Removes and returns the held steps that a deploy has added. A wait for a signal never counts: it might never end. */
  takeAddedSteps(): HeldStep[] {
    const isAdded = ({ step: { name, type }, options }: HeldStep): boolean =>
      this.#interrupted
        ? type !== "signal" && !this.#interrupted.includes(name)
        : type === "run" && options.retries === undefined;
    const added = this.#held.filter(isAdded);
    this.#held = this.#held.filter((held) => !isAdded(held));
    return added;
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
    const cause = `the handler has not reached the finished steps ${listSteps([...this.#unreached])}`;
    return new PermanentError(`cannot compensate: ${cause}; deploy code that calls them, and retry the job`);
  }
}
