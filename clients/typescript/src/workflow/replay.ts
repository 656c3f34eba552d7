/** Tracks how much of the stored history a run has yet to replay, and keeps that part of the run quiet. */

import type { WireReplay } from "../wire.js";
import type { StepHistory, StoredStep } from "./history.js";

export class ReplayProgress {
  /** The stored outcomes that the handler has not received, and the waits and backoffs that it has not reached. */
  readonly #remaining: Set<string>;
  /** The stored outcomes in descending order, without the first ones that the handler has reached. */
  readonly #outcomes: StoredStep[];
  /** The lowest order that no earlier run has received. */
  readonly #firstNewOrder: number;
  /** The output since the last stored step. Only another stored step proves that an earlier run has sent it. */
  #heldOutput: (() => void)[] = [];

  constructor(
    private readonly history: StepHistory,
    replay: WireReplay,
  ) {
    this.#remaining = new Set(history.steps.keys());
    for (const { name, wait_ms } of replay.backoffs ?? []) if (wait_ms) this.#remaining.add(name);
    this.#outcomes = [...history.steps.values()].filter((step) => !step.isOpen).sort((a, b) => b.order - a.order);
    this.#firstNewOrder = replay.received ?? Infinity;
  }

  /** Whether an earlier run has already executed the handler's current code. */
  get isReplaying(): boolean {
    return this.#remaining.size > 0;
  }

  /** Calls `send` later if the handler turns out to have left its history. */
  holdOutput(send: () => void): void {
    this.#heldOutput.push(send);
  }

  /** The handler has called a stored step whose outcome it has yet to receive. */
  markCalled(): void {
    this.#heldOutput = [];
  }

  markReplayed(name: string): void {
    if (this.#remaining.delete(name)) this.#heldOutput = [];
  }

  markDelivered(name: string, order: number): void {
    this.markReplayed(name);
    if (order >= this.#firstNewOrder) this.end();
  }

  /** The handler has left its history, although a deploy may have removed some of the stored steps. */
  end(): void {
    this.#remaining.clear();
    for (const send of this.#heldOutput.splice(0)) send();
  }

  /** Whether the handler has yet to call a step whose outcome precedes `order`. */
  hasUnreachedOutcomeBefore(order: number, called: ReadonlySet<string>): boolean {
    for (let first; (first = this.#outcomes.at(-1));) {
      if (!called.has(first.name) && this.history.steps.has(first.name)) return first.order < order;
      this.#outcomes.pop();
    }
    return false;
  }
}
