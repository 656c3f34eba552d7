/** The promise that a handler receives for a step. */

import { abandonedError } from "./errors.js";
import type { PendingStep } from "./scheduler.js";

/** A promise that reports when code awaits it, and whose rejection is never unhandled. */
export class StepPromise<Value> extends Promise<Value> {
  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  /** The step whose outcome settles this promise. The promise of a race has none. */
  step: PendingStep | undefined;
  readonly #onAwaited: () => void;

  constructor(executor: ConstructorParameters<typeof Promise<Value>>[0], onAwaited: () => void) {
    super(executor);
    this.#onAwaited = onAwaited;
    void super.then(undefined, () => undefined);
  }

  /** Like `then`, but this promise counts as awaited only when the returned promise is. */
  map<Mapped>(convert: (value: Value) => Mapped): StepPromise<Mapped> {
    const mapped = new StepPromise<Mapped>(
      (resolve, reject) => void super.then(convert).then(resolve, reject),
      this.#onAwaited,
    );
    mapped.step = this.step;
    return mapped;
  }

  markAwaited(): void {
    this.#onAwaited();
  }

  override then<Fulfilled = Value, Rejected = never>(
    onFulfilled?: ((value: Value) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((reason: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    // A wait can lose a race after it has its value. Its signal then belongs to a later wait.
    if (this.step?.isAbandoned) return Promise.reject(abandonedError(this.step.name)).then(onFulfilled, onRejected);
    this.#onAwaited();
    return super.then(onFulfilled, onRejected);
  }
}
