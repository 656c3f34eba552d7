/** What a workflow needs to know about the promises of a handler, which JavaScript does not expose directly. */

import * as v8 from "node:v8";
import { RunEndedError } from "./errors.js";

let isSilencing = false;

/** A promise that reports when code awaits it, and whose rejection is never unhandled. */
export class StepPromise<Value> extends Promise<Value> {
  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  readonly #onAwaited: () => void;

  constructor(executor: ConstructorParameters<typeof Promise<Value>>[0], onAwaited: () => void) {
    super(executor);
    this.#onAwaited = onAwaited;
    void super.then(undefined, () => undefined);
  }

  /** Like `then`, but this promise counts as awaited only when the returned promise is. */
  map<Mapped>(convert: (value: Value) => Mapped): Promise<Mapped> {
    return new StepPromise<Mapped>(
      (resolve, reject) => void super.then(convert).then(resolve, reject),
      this.#onAwaited,
    );
  }

  override then<Fulfilled = Value, Rejected = never>(
    onFulfilled?: ((value: Value) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((reason: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    this.#onAwaited();
    return super.then(onFulfilled, onRejected);
  }
}

/**
 * Starts observing promises. The returned function stops, and returns whether new asynchronous work is still pending.
 * Awaiting an existing promise, such as another branch of the handler, is not new work.
 */
export function observePromises(): () => boolean {
  const pending = new Set<Promise<unknown>>();
  try {
    const stop = v8.promiseHooks.createHook({
      init: (promise, parent: Promise<unknown> | undefined) => {
        if (!parent) pending.add(promise);
      },
      settled: (promise) => void pending.delete(promise),
    }) as () => void;
    return () => {
      stop();
      return pending.size > 0;
    };
  } catch {
    // Bun and Deno have no promise hooks. This answer only delays a suspension.
    return () => true;
  }
}

/**
 * Keeps a `RunEndedError` from counting as an unhandled rejection.
 *
 * A suspension rejects every concurrent branch of a handler, including those that the handler has not awaited yet, and
 * Node.js would exit. A listener for `unhandledRejection` is no alternative: it would change how the process treats all
 * other rejections, and the application's own listeners would still be called.
 */
export function silenceEndedRuns(): void {
  if (isSilencing) return;
  isSilencing = true;
  const silenced = new WeakSet<object>();
  const emit = process.emit.bind(process) as (event: string | symbol, ...values: unknown[]) => boolean;
  const filter: typeof emit = (event, ...values) => {
    if (event === "rejectionHandled" && silenced.has(values[0] as object)) return true;
    if (event !== "unhandledRejection" || !(values[0] instanceof RunEndedError)) return emit(event, ...values);
    silenced.add(values[1] as object);
    return true;
  };
  process.emit = filter as typeof process.emit;
}
