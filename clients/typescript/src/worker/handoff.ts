/**
 * Decides atomically whether the session starts a job or the lease keeper takes that job back.
 *
 * The keeper numbers the jobs that it sends, and the session accepts them in that order. The shared memory holds the
 * last ticket that either side has decided, so a ticket cannot be both accepted and revoked.
 */
export class Handoff {
  readonly #lastDecided: BigInt64Array;
  #lastIssued = 0;

  /** Each thread has its own instance with the same `memory`. */
  constructor(memory: SharedArrayBuffer) {
    this.#lastDecided = new BigInt64Array(memory);
  }

  static allocate(): SharedArrayBuffer {
    return new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT);
  }

  /** For the keeper: returns the ticket of the next job. */
  issue(): number {
    return ++this.#lastIssued;
  }

  /** For the keeper: revokes every undecided ticket, and returns the first of those tickets. */
  revokeUndecided(): number {
    return Number(Atomics.exchange(this.#lastDecided, 0, BigInt(this.#lastIssued))) + 1;
  }

  /** For the session: returns whether the job is now the session's. Must be called for every ticket, in order. */
  accept(ticket: number): boolean {
    const previous = BigInt(ticket - 1);
    return Atomics.compareExchange(this.#lastDecided, 0, previous, BigInt(ticket)) === previous;
  }
}
