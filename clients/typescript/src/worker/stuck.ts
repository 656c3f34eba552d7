/** Decides which handlers are stuck, and when they have left the worker without a slot for too long. This module does no I/O. */

import type { Lease } from "./lease.js";

/** The value of `metadata.stuck_handlers` in the registration. */
export interface StuckReport {
  slots: number;
  job: number;
}

export class StuckMonitor {
  report: StuckReport | undefined;
  /** Oldest first. */
  readonly #stuck = new Set<Lease>();
  /** Since when no slot has been usable. */
  #fullSince: number | undefined;

  constructor(
    private readonly concurrency: number,
    private readonly exitWhenStuckMs: number,
  ) {}

  get exitAt(): number {
    return (this.#fullSince ?? Infinity) + this.exitWhenStuckMs;
  }

  /** Returns the leases whose handlers have just become stuck. `blockedSince` is `Infinity` while the event loop turns. */
  update(leases: Iterable<Lease>, blockedSince: number, now: number): Lease[] {
    for (const lease of this.#stuck) if (!lease.running) this.#stuck.delete(lease);
    const added: Lease[] = [];
    for (const lease of leases) {
      if (!lease.running || now < lease.stuckAt || this.#stuck.has(lease)) continue;
      this.#stuck.add(lease);
      added.push(lease);
    }

    // A block that began later belongs to another handler, which has not been told to stop.
    const stuck = [...this.#stuck];
    const blocker = stuck.find(({ stuckAt }) => blockedSince <= stuckAt);
    const occupants = stuck.filter(({ isLent }) => !isLent);
    const slots = blocker ? this.concurrency : Math.min(occupants.length, this.concurrency);
    const first = blocker ?? occupants[0];

    this.report = first && { slots, job: first.grant.job.id };
    this.#fullSince = slots === this.concurrency ? (this.#fullSince ?? now) : undefined;
    return added;
  }
}
