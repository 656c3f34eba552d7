/** Tracks what the handler has received. From that, the cluster decides about signals, replays and cancellations. */

import type { WireReceipt, WireReplay } from "../wire.js";
import type { EncodedStep } from "./encode.js";
import { StepCanceledError } from "./errors.js";
import type { StepHistory, StoredStep } from "./history.js";
import type { Delivery, PendingStep } from "./scheduler.js";

export class ReceiptTracker {
  /** The waits that have a signal, until a committed call has listed them as read. */
  readonly #unread: Set<string>;
  /** The waits for signals that the handler has called, and that are open or unread. */
  readonly #calledWaits = new Map<string, PendingStep>();
  /** The waits for signals that were open or unread at the grant, until the handler calls them. */
  readonly #unreachedWaits = new Set<string>();
  /** The waits whose signals an earlier run has consumed, until the handler calls them. */
  readonly skippedSignals = new Set<string>();
  /** The waits that give their signals back if the attempt fails. */
  readonly returnedWaits: string[] = [];
  /** The unread waits whose promises have their value. */
  readonly #deliveredWaits = new Set<PendingStep>();
  readonly #canceledSteps: PendingStep[] = [];
  /** One more than the highest order that was delivered, and than the highest to which the handler has fully reacted. */
  #delivered = 0;
  #received = 0;
  /** The number of values that the handler had emitted by then, or 0 if more might have followed. */
  #emitted = 0;
  /** The steps that the handler has marked as compensations. */
  readonly compensations = new Set<string>();

  constructor(
    private readonly history: StepHistory,
    replay: WireReplay,
  ) {
    this.#unread = new Set(replay.unread);
    for (const step of history.steps.values()) {
      if (this.#canHoldSignal(step)) this.#unreachedWaits.add(step.name);
      else if (step.type === "signal" && step.status === "success") this.skippedSignals.add(step.name);
    }
  }

  /** The waits that keep their signals during a suspension, because the handler can still await them. */
  get heldWaits(): string[] {
    return [...this.#calledWaits.values()].filter((step) => !step.isAwaited).map((step) => step.name);
  }

  /** Whether the step's promise has a signal that no code has asked for. */
  hasUnwantedSignal(step: PendingStep): boolean {
    return this.#deliveredWaits.has(step) && !step.isAwaited;
  }

  onCalled(step: PendingStep): void {
    this.#unreachedWaits.delete(step.name);
    this.skippedSignals.delete(step.name);
    if (step.type === "signal") this.#calledWaits.set(step.name, step);
  }

  onChanged({ name, type, status }: StoredStep): void {
    if (type === "signal" && status === "success") this.#unread.add(name);
  }

  onDelivered({ step, outcome, order }: Delivery): void {
    this.#delivered = Math.max(this.#delivered, order + 1);
    if ("error" in outcome && outcome.error instanceof StepCanceledError) this.#canceledSteps.push(step);
    if (this.#unread.has(step.name)) this.#deliveredWaits.add(step);
    else this.#calledWaits.delete(step.name);
  }

  /** The handler has sent all output that follows from the delivered outcomes. */
  markReacted(emitted: number): void {
    this.#received = this.#delivered;
    this.#emitted = emitted;
  }

  /** Stops tracking a wait that was abandoned, or that the cluster knows to be read. */
  forget(name: string): void {
    const step = this.#calledWaits.get(name);
    if (step) this.#deliveredWaits.delete(step);
    this.#calledWaits.delete(name);
    this.#unread.delete(name);
  }

  /** Removes and returns the stored waits that would take the signals of `newSteps`, as after a deploy that renames them. */
  withdrawWaitsFor(newSteps: EncodedStep[]): string[] {
    if (this.#unreachedWaits.size === 0) return [];
    const signals = new Set(newSteps.flatMap((step) => step.signal ?? []));
    if (signals.size === 0) return [];

    const withdrawn = [...this.#unreachedWaits].filter((name) => {
      const stored = this.history.steps.get(name);
      return stored && this.#canHoldSignal(stored) && signals.has(stored.signal);
    });
    for (const name of withdrawn) {
      this.#unreachedWaits.delete(name);
      this.#unread.delete(name);
      this.history.withdraw(name);
    }
    return withdrawn;
  }

  /** Selects the waits that have taken the place of skipped waits, unless a later step may have acted on their signals. */
  returnReplacedSignals(): void {
    const outcomes = [...this.history.steps.values()].filter((step) => !step.isOpen).sort((a, b) => b.order - a.order);
    const signals = new Set(outcomes.filter((step) => this.skippedSignals.has(step.name)).map((step) => step.signal));
    for (const { name, type, signal } of outcomes) {
      if (type === "run" || type === "children" || this.skippedSignals.has(name)) return;
      if (type === "signal" && signals.has(signal)) this.returnedWaits.push(name);
    }
  }

  /** An outcome counts as received only if the handler has awaited it. */
  toReceipt(): WireReceipt {
    return {
      received: this.#received,
      ...(this.#emitted > 0 && { emitted: this.#emitted }),
      read: [...this.#deliveredWaits].filter((step) => step.isAwaited).map((step) => step.name),
      canceled: this.#canceledSteps.some((step) => step.isAwaited),
    };
  }

  #canHoldSignal({ name, type, isOpen }: StoredStep): boolean {
    return type === "signal" && (isOpen || this.#unread.has(name));
  }
}
