/** Limits the handlers that run steps. A waiting workflow can lend its slot, and gets one back before any new job does. */

import type { SessionMessage } from "./protocol.js";

/** Each long poll needs a connection, so more lenders than this take turns to read their histories. */
const MAX_LONG_POLLING_LENDERS = 100;
const POLL_PAUSE_PER_LENDER_MS = 2;

export class Slots {
  readonly #occupied = new Set<number>();
  readonly #lent = new Set<number>();
  /** The lenders that wait for a slot, oldest first, with the functions that wake them. */
  readonly #returning = new Map<number, () => void>();

  constructor(
    private readonly concurrency: number,
    private readonly send: (message: SessionMessage) => void,
  ) {}

  get lentCount(): number {
    return this.#lent.size;
  }

  /** Zero if lenders can use long polls. */
  get pollPauseMs(): number {
    const lenders = this.#lent.size + this.#returning.size;
    return lenders > MAX_LONG_POLLING_LENDERS ? lenders * POLL_PAUSE_PER_LENDER_MS : 0;
  }

  /** Returns false if all slots are in use, as when a lender has taken one back while a claim was on its way. */
  occupy(slot: number): boolean {
    if (this.#occupied.size >= this.concurrency) return false;
    this.#occupied.add(slot);
    return true;
  }

  lend(slot: number): void {
    if (!this.#occupied.has(slot)) return;
    this.vacate(slot);
    this.#lent.add(slot);
    this.send({ type: "lending", slot, isLent: true });
  }

  /** Returns whether the job has a slot. If not, `onReturn` is called once it has. */
  reclaim(slot: number, onReturn: () => void): boolean {
    if (this.#lent.delete(slot)) {
      this.send({ type: "lending", slot, isLent: false });
      if (!this.occupy(slot)) this.#returning.set(slot, onReturn);
    }
    return !this.#returning.has(slot);
  }

  vacate(slot: number): void {
    this.#occupied.delete(slot);
    this.#lent.delete(slot);
    this.#returning.delete(slot);

    for (const [next, onReturn] of this.#returning) {
      if (!this.occupy(next)) return;
      this.#returning.delete(next);
      onReturn();
    }
  }
}
