/** Tracks how much of the stored history a run has yet to replay, and keeps that part of the run quiet. */

import type { WireReplay } from "../wire.js";
import { RESERVED_NAME } from "./encode.js";
import type { StepHistory, StoredStep } from "./history.js";

export class ReplayProgress {
  readonly called = new Set<string>();
  /** The steps that earlier runs have started and not abandoned, until the handler calls them. */
  readonly uncalled = new Set<string>();
  /** The steps that the handler must call, or abandon again, before any new step starts. */
  readonly required = new Set<string>();
  /** The stored outcomes that the handler has not received, and the waits and backoffs that it has not reached. */
  readonly #remaining: Set<string>;
  /** The stored steps by each descending key, without the first ones that the handler has reached. */
  readonly #unreached: Record<"order" | "position", StoredStep[]>;
  /** The lowest order that no earlier run has received. */
  readonly #firstNewOrder: number;

  constructor(
    private readonly history: StepHistory,
    replay: WireReplay,
  ) {
    const isUndoName = (name: string): boolean => RESERVED_NAME.exec(name)?.[1] === "undo";
    const steps = [...history.steps.values()].filter(({ name }) => !isUndoName(name));
    for (const name of [...history.steps.keys(), ...(replay.started ?? [])]) {
      const stored = history.steps.get(name);
      if (isUndoName(name) || stored?.status === "abandoned") continue;
      this.uncalled.add(name);
      if (!stored?.optional) this.required.add(name);
    }

    this.#remaining = new Set(steps.map(({ name }) => name));
    for (const { name, wait_ms } of replay.backoffs ?? []) if (wait_ms) this.#remaining.add(name);
    this.#unreached = {
      order: steps.filter((step) => step.hasOutcome).sort((a, b) => b.order - a.order),
      position: steps.filter((step) => this.required.has(step.name)).sort((a, b) => b.position - a.position),
    };
    this.#firstNewOrder = replay.received ?? Infinity;
  }

  get isBehind(): boolean {
    return this.required.size > 0;
  }

  /** Whether an earlier run has already executed the handler's current code. */
  get isReplaying(): boolean {
    return this.#remaining.size > 0;
  }

  markCalled(name: string): void {
    this.called.add(name);
    this.required.delete(name);
    this.uncalled.delete(name);
  }

  markReplayed(name: string): void {
    this.#remaining.delete(name);
  }

  markDelivered(name: string, order: number): void {
    this.markReplayed(name);
    if (order >= this.#firstNewOrder) this.end();
  }

  /** The handler has left its history, although a deploy may have removed some of the optional steps. */
  end(): void {
    this.#remaining.clear();
  }

  /**
   * Whether the handler has yet to call a step that ended, or was first stored, before this one. It has once come that
   * far without this outcome, for example because a timer has won against the step.
   */
  hasUnreachedStepBefore(name: string): boolean {
    const step = this.history.steps.get(name);
    return (["order", "position"] as const).some((key) => {
      const unreached = this.#unreached[key];
      for (let first; step && (first = unreached.at(-1)); unreached.pop()) {
        if (!this.called.has(first.name) && this.history.steps.has(first.name)) return first[key] < step[key];
      }
      return false;
    });
  }
}
