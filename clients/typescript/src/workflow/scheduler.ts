/**
 * Decides when a handler receives the outcomes of its steps, and when the handler can make no more progress.
 *
 * Each outcome gets its own turn of the event loop, in the first run and in every replay. The handler has therefore
 * reacted to one outcome before it receives the next, which makes `Promise.race` deterministic.
 */

import { clearTimeout, setImmediate, setTimeout } from "../timers.js";
import type { StepOutcome } from "./history.js";
import { observePromises, StepPromise } from "./promises.js";

/**
 * How long a handler can await something other than a step while a wait is open. The loser of a race stays open, and
 * suspending for it would stop the handler at the same place in every replay.
 */
const OWN_WORK_MS = 5_000;

/** A step that the handler has called, and whose outcome the handler has not received. */
export interface PendingStep {
  readonly name: string;
  readonly promise: Promise<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  isAwaited: boolean;
}

interface Delivery {
  step: PendingStep;
  outcome: StepOutcome;
  order: number;
}

export interface SchedulerListener {
  /** Whether the handler has yet to call a recorded step whose outcome precedes `order`. */
  hasUnreachedOutcomeBefore(order: number): boolean;
  onFailureDelivered(name: string): void;
  /** Called when no outcome can be delivered. `isBlocked` means that the handler needs an outcome to continue. */
  onIdle(isBlocked: boolean): void;
}

export class StepScheduler {
  readonly #pending = new Set<PendingStep>();
  /** In ascending order. */
  #deliveries: Delivery[] = [];
  #turnScheduled = false;
  /** Set while the handler reacts to an outcome, if other steps are pending. */
  #reaction: { stopObserving: () => boolean; reachedStep: boolean } | undefined;
  /** Set while the handler seems to await something other than a step. */
  #ownWorkTimer: NodeJS.Timeout | undefined;

  constructor(private readonly listener: SchedulerListener) {}

  get hasPendingSteps(): boolean {
    return this.#pending.size > 0;
  }

  add(name: string): PendingStep {
    let settlers!: Pick<PendingStep, "resolve" | "reject">;
    const promise = new StepPromise<unknown>(
      (resolve, reject) => (settlers = { resolve, reject }),
      () => {
        step.isAwaited = true;
        if (this.#pending.has(step)) this.#onStepReached();
      },
    );
    const step: PendingStep = { name, promise, ...settlers, isAwaited: false };
    this.#pending.add(step);
    this.#onStepReached();
    return step;
  }

  /** Queues an outcome. The outcomes of this run have no `order`, and follow all replayed outcomes. */
  complete(step: PendingStep, outcome: StepOutcome, order = Infinity): void {
    if (!this.#pending.has(step)) return;
    const position = this.#deliveries.findLastIndex((delivery) => delivery.order <= order) + 1;
    this.#deliveries.splice(position, 0, { step, outcome, order });
    this.scheduleTurn();
  }

  rejectAll(error: Error): void {
    for (const step of this.#pending) step.reject(error);
    this.#pending.clear();
    this.#deliveries = [];
    this.#endOwnWork();
  }

  scheduleTurn(): void {
    if (this.#turnScheduled) return;
    this.#turnScheduled = true;
    // Only the reactions to the delivered outcome run between these two callbacks.
    setImmediate(() => this.#beginTurn());
    setImmediate(() => this.#endTurn());
  }

  #beginTurn(): void {
    this.#turnScheduled = false;
    const [next] = this.#deliveries;
    const isWorking = this.#ownWorkTimer !== undefined;
    if (next && !(isWorking && this.listener.hasUnreachedOutcomeBefore(next.order))) return this.#deliver(next);
    this.listener.onIdle(!isWorking && [...this.#pending].some((step) => step.isAwaited));
  }

  #deliver({ step, outcome }: Delivery): void {
    this.#deliveries.shift();
    this.#pending.delete(step);
    if (this.#pending.size > 0) {
      this.#reaction = { stopObserving: observePromises(), reachedStep: false };
      this.scheduleTurn();
    }
    if ("value" in outcome) return step.resolve(outcome.value);
    this.listener.onFailureDelivered(step.name);
    step.reject(outcome.error);
  }

  #endTurn(): void {
    const reaction = this.#reaction;
    this.#reaction = undefined;
    if (!reaction?.stopObserving() || reaction.reachedStep || this.#pending.size === 0) return;
    clearTimeout(this.#ownWorkTimer);
    this.#ownWorkTimer = setTimeout(() => this.#endOwnWork(), OWN_WORK_MS);
  }

  #onStepReached(): void {
    if (!this.#reaction) return this.#endOwnWork();
    this.#reaction.reachedStep = true;
    this.scheduleTurn();
  }

  #endOwnWork(): void {
    clearTimeout(this.#ownWorkTimer);
    this.#ownWorkTimer = undefined;
    this.scheduleTurn();
  }
}
