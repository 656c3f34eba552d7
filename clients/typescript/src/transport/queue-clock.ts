import { RaftqError } from "../errors.js";
import { afterCurrentTurn, monotonicNow } from "../timers.js";

/** When a call could first have been sent. All calls from one turn of the event loop share this object. */
export interface Arrival {
  at?: number;
}

/**
 * Computes the deadlines of calls that wait in the client for their turn.
 *
 * The timeout measures an unresponsive cluster, not the size of a burst. It starts when the application yields to the
 * event loop, and restarts whenever the cluster responds to an earlier request.
 */
export class QueueClock {
  #currentTurn: Arrival | undefined;
  #respondedAt = -Infinity;

  constructor(private readonly timeoutMs: number) {}

  arrive(): Arrival {
    if (this.#currentTurn) return this.#currentTurn;
    const arrival: Arrival = (this.#currentTurn = {});
    afterCurrentTurn(() => {
      arrival.at = monotonicNow();
      this.#currentTurn = undefined;
    });
    return arrival;
  }

  recordResponse(): void {
    this.#respondedAt = monotonicNow();
  }

  deadlineOf({ at = monotonicNow() }: Arrival): number {
    return Math.max(at, this.#respondedAt) + this.timeoutMs;
  }
}

export function neverSentError(): RaftqError {
  return new RaftqError(
    "timeout",
    "cannot send the request: earlier requests got no response in time; try again later",
  );
}
