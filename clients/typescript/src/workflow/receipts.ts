/** Tracks what the handler has received. From that, the cluster decides about signals and replays. */

import type { WireReceipt, WireReplay } from "../wire.js";
import type { StoredStep } from "./history.js";
import type { Delivery, PendingStep } from "./scheduler.js";

export class ReceiptTracker {
  /** The waits that have a signal, until a committed call has listed them as read. */
  readonly #unread: Set<string>;
  /** The waits for signals that the handler has called, and that are open or unread. */
  readonly #calledWaits = new Map<string, PendingStep>();
  /** The unread waits whose promises have their value. */
  readonly #deliveredWaits = new Set<PendingStep>();
  /** One more than the highest order that was delivered, and than the highest to which the handler has fully reacted. */
  #delivered = 0;
  #received = 0;
  /** The number of values that the handler had emitted by then, or 0 if more might have followed. */
  #emitted = 0;

  constructor(replay: WireReplay) {
    this.#unread = new Set(replay.unread);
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
    if (step.type === "signal") this.#calledWaits.set(step.name, step);
  }

  onChanged({ name, type, status }: StoredStep): void {
    if (type === "signal" && status === "success") this.#unread.add(name);
  }

  onDelivered({ step, order }: Delivery): void {
    this.#delivered = Math.max(this.#delivered, order + 1);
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

  /** An outcome counts as received only if the handler has awaited it. */
  toReceipt(): WireReceipt {
    return {
      received: this.#received,
      ...(this.#emitted > 0 && { emitted: this.#emitted }),
      read: [...this.#deliveredWaits].filter((step) => step.isAwaited).map((step) => step.name),
    };
  }
}
