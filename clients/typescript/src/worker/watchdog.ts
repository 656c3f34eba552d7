const PING_INTERVAL_MS = 1_000;
/** Long enough for garbage collection and most synchronous work. */
const STUCK_AFTER_MS = 5_000;

/** Tells the lease keeper when to ping the session, and whether the application's event loop is stuck. */
export class Watchdog {
  /** When the ping that has no response yet was sent. */
  #pingedAt: number | undefined;
  #nextPingAt = 0;

  get wakeUpAt(): number {
    return this.#pingedAt === undefined ? this.#nextPingAt : this.#pingedAt + STUCK_AFTER_MS;
  }

  isStuck(now: number): boolean {
    return this.#pingedAt !== undefined && now >= this.wakeUpAt;
  }

  /** Returns `Infinity` unless the event loop is stuck. */
  blockedSince(now: number): number {
    return this.isStuck(now) ? (this.#pingedAt ?? now) : Infinity;
  }

  /** Returns whether a ping is due, and marks that ping as sent. */
  takePing(now: number): boolean {
    if (this.#pingedAt !== undefined || now < this.#nextPingAt) return false;
    this.#pingedAt = now;
    this.#nextPingAt = now + PING_INTERVAL_MS;
    return true;
  }

  recordPong(): void {
    this.#pingedAt = undefined;
  }
}
