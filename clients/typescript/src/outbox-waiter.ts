/** Waits for the jobs of outbox rows over a bounded number of connections, because a request can name only one row. */

import type { Api } from "./api.js";
import { onAbort } from "./signals.js";
import { Call } from "./transport/call.js";
import { errorFromWire, type WireError } from "./wire.js";

const MAX_POLLS = 32;
/** Bounds how long a frozen node can delay a job. */
const LONG_POLL_MS = 5_000;
/** Half of the connections poll only this long, so that rows that never arrive do not delay the others. */
const SHORT_POLL_MS = 100;

interface Arrival {
  job?: number;
  error?: WireError;
}

export class OutboxWaiter {
  /** Each function hands a connection to a caller, in the order of arrival. */
  readonly #queue = new Set<() => void>();
  #polls = 0;

  constructor(private readonly api: Api) {}

  /** Returns the ID of the row's job, or throws its rejection. */
  async wait(id: string, signal: AbortSignal | undefined): Promise<number> {
    for (;;) {
      await this.#acquire(signal);
      const { job, error } = await this.#poll(id, signal).finally(() => this.#release());
      if (error) throw errorFromWire(error);
      if (job !== undefined) return job;
    }
  }

  #poll(id: string, signal: AbortSignal | undefined): Promise<Arrival> {
    const duration = this.#polls <= MAX_POLLS / 2 ? LONG_POLL_MS : SHORT_POLL_MS;
    // A long poll extends its call's deadline, so it would never give up on a wrong address.
    const waitMs = this.api.transport.hasConnected ? duration : 0;
    return this.api.sendPatiently(new Call("GET", `/v1/outbox/${id}?wait_ms=${waitMs}`, { waitMs }), signal);
  }

  async #acquire(signal: AbortSignal | undefined): Promise<void> {
    signal?.throwIfAborted();
    if (this.#polls < MAX_POLLS) {
      this.#polls += 1;
      return;
    }

    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#queue.add(resolve);
    const unsubscribe = onAbort(signal, () => {
      this.#queue.delete(resolve);
      reject(signal?.reason);
    });
    await promise.finally(unsubscribe);
  }

  #release(): void {
    const [next] = this.#queue;
    if (next) {
      this.#queue.delete(next);
      next();
    } else {
      this.#polls -= 1;
    }
  }
}
