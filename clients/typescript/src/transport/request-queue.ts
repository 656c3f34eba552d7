/** Limits the concurrent requests of calls that cannot be merged, because each request needs its own connection. */

import { onAbort } from "../signals.js";
import { afterCurrentTurn, monotonicNow } from "../timers.js";
import type { Call, Transport } from "./call.js";
import { MIN_TRY_MS } from "./connection.js";
import { type Arrival, neverSentError, QueueClock } from "./queue-clock.js";

/** Well below the common limit of 1,024 file descriptors, and within the idle connections that Node.js keeps. */
const MAX_IN_FLIGHT = 128;

interface Entry {
  call: Call;
  signal: AbortSignal | undefined;
  arrival: Arrival;
  /** Stops watching `signal`, which the transport does once the call is sent. */
  unsubscribe: () => void;
  resolve: (response: unknown) => void;
  reject: (error: unknown) => void;
}

export class RequestQueue {
  readonly #clock: QueueClock;
  #incoming: Entry[] = [];
  /** The oldest entries, in reverse order, because `shift` is slow on a long array. */
  #outgoing: Entry[] = [];
  #inFlight = 0;
  #dispatchScheduled = false;

  constructor(
    private readonly transport: Transport,
    timeoutMs: number,
  ) {
    this.#clock = new QueueClock(timeoutMs);
  }

  send(call: Call, signal: AbortSignal | undefined): Promise<unknown> {
    call.expired = false;
    return new Promise((resolve, reject: (error: unknown) => void) => {
      const unsubscribe = onAbort(signal, () => reject(signal?.reason as Error));
      this.#incoming.push({ call, signal, arrival: this.#clock.arrive(), unsubscribe, resolve, reject });
      this.#scheduleDispatch();
    });
  }

  #scheduleDispatch(): void {
    if (this.#dispatchScheduled) return;
    this.#dispatchScheduled = true;
    afterCurrentTurn(() => {
      this.#dispatchScheduled = false;
      for (let entry; this.#inFlight < MAX_IN_FLIGHT && (entry = this.#take());) void this.#deliver(entry);
    });
  }

  #peek(): Entry | undefined {
    if (this.#outgoing.length === 0) [this.#outgoing, this.#incoming] = [this.#incoming.reverse(), []];
    return this.#outgoing.at(-1);
  }

  #take(): Entry | undefined {
    this.#peek()?.unsubscribe();
    return this.#outgoing.pop();
  }

  async #deliver({ call, signal, arrival, resolve, reject }: Entry): Promise<void> {
    if (signal?.aborted) return;
    this.#inFlight += 1;
    try {
      resolve(await this.transport.send(call, this.#clock.deadlineOf(arrival), signal));
    } catch (error) {
      reject(error);
    }
    this.#inFlight -= 1;
    if (call.expired || signal?.aborted) this.#rejectExpired();
    else this.#clock.recordResponse();
    this.#scheduleDispatch();
  }

  /** Fails the calls that have no time left for a real try. A call that arrived in this turn still gets one. */
  #rejectExpired(): void {
    const cutoff = monotonicNow() + MIN_TRY_MS;
    for (let entry; (entry = this.#peek());) {
      if (entry.arrival.at === undefined || this.#clock.deadlineOf(entry.arrival) > cutoff) return;
      this.#take();
      entry.call.expired = true;
      entry.reject(neverSentError());
    }
  }
}
