/** Tracks how much of the stored history a run has yet to replay. */

import type { StepHistory, StoredStep } from "./history.js";

export class ReplayProgress {
  /** The stored outcomes that the handler has not received, and the open waits that it has not reached. */
  readonly #remaining: Set<string>;
  /** The stored outcomes in descending order, without the first ones that the handler has reached. */
  readonly #outcomes: StoredStep[];
  #hasCalledNewStep = false;

  constructor(history: StepHistory) {
    this.#remaining = new Set(history.steps.keys());
    this.#outcomes = [...history.steps.values()].filter((step) => !step.isOpen).sort((a, b) => b.order - a.order);
  }

  /** Whether an earlier run has already executed the handler's current code. */
  get isReplaying(): boolean {
    return this.#remaining.size > 0 && !this.#hasCalledNewStep;
  }

  markReplayed(name: string): void {
    this.#remaining.delete(name);
  }

  markNewStep(): void {
    this.#hasCalledNewStep = true;
  }

  /** Whether the handler has yet to call a step whose outcome precedes `order`. */
  hasUnreachedOutcomeBefore(order: number, called: ReadonlySet<string>): boolean {
    for (let first; (first = this.#outcomes.at(-1));) {
      if (!called.has(first.name)) return first.order < order;
      this.#outcomes.pop();
    }
    return false;
  }
}
