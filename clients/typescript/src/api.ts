import { closedError, hasCode } from "./errors.js";
import { OutboxWaiter } from "./outbox-waiter.js";
import { checkWrite } from "./scope.js";
import { pause, withLinkedController } from "./signals.js";
import { monotonicNow } from "./timers.js";
import type { Call, Transport } from "./transport/call.js";
import { RequestQueue } from "./transport/request-queue.js";
import { JobWaiter } from "./waiter.js";

/** Keeps a client with a very short timeout from spinning during an outage. */
const RESUME_DELAY_MS = 100;
const SUBMISSION_ROUTE = /^\/v1\/(jobs|signals|jobs\/\d+\/(signals|rerun))(\?|$)/;

/** Applies the client's deadline to each call, and tracks the calls that `close` must wait for or abort. */
export class Api {
  readonly waiter: JobWaiter = new JobWaiter(this);
  readonly outboxWaiter: OutboxWaiter = new OutboxWaiter(this);
  readonly #pending = new Set<Promise<unknown>>();
  readonly #closing = new AbortController();
  readonly #queue: RequestQueue;

  constructor(
    readonly transport: Transport,
    readonly timeoutMs: number,
  ) {
    this.#queue = new RequestQueue(transport, timeoutMs);
  }

  async send<Response>(call: Call, signal?: AbortSignal): Promise<Response> {
    const response = await this.track(() =>
      call.isWrite
        ? this.dispatch(call, signal)
        : withLinkedController([signal, this.#closing.signal], (linked) => this.dispatch(call, linked.signal)),
    );
    return response as Response;
  }

  /** Sends a read that is part of a wait. A wait outlasts any outage, but not an address that has never worked. */
  async sendPatiently<Response>(call: Call, signal?: AbortSignal): Promise<Response> {
    for (;;) {
      try {
        return await this.send<Response>(call, signal);
      } catch (error) {
        if (!call.expired || hasCode(error, "closed") || !this.transport.hasConnected) throw error;
      }
      await pause(RESUME_DELAY_MS, signal);
      signal?.throwIfAborted();
    }
  }

  /** Sends a call that the caller tracks. A long poll bypasses the queue, because it would block other calls. */
  dispatch(call: Call, signal: AbortSignal | undefined): Promise<unknown> {
    if (call.isWrite) checkWrite(SUBMISSION_ROUTE.test(call.path));
    if (call.settings.waitMs) return this.transport.send(call, monotonicNow() + this.timeoutMs, signal);
    return this.#queue.send(call, signal);
  }

  async track<T>(action: () => Promise<T>): Promise<T> {
    this.checkOpen();
    const promise = action();
    this.#pending.add(promise);
    try {
      return await promise;
    } finally {
      this.#pending.delete(promise);
    }
  }

  checkOpen(): void {
    if (this.#closing.signal.aborted) throw closedError();
  }

  /** Aborts reads, and waits for writes so that their outcome is known. */
  async close(): Promise<void> {
    this.#closing.abort(closedError());
    await Promise.allSettled(this.#pending);
    this.transport.close();
  }
}
