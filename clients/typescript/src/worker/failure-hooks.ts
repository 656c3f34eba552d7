/** Tracks the running calls of `onFailed`, so that a shutdown can wait for them. They use no slot. */

import { scope } from "../scope.js";
import { pause } from "../signals.js";

export class FailureHooks {
  readonly #running = new Set<symbol>();
  #idle: AbortController | undefined;

  async run(hook: () => unknown): Promise<void> {
    const hookCall = Symbol();
    this.#running.add(hookCall);
    try {
      await scope.run({ sender: undefined, owner: undefined, hookCall }, hook);
    } finally {
      this.#forget(hookCall);
    }
  }

  /** A hook that waits for the shutdown would otherwise wait for itself. */
  ignoreCaller(): void {
    const hookCall = scope.getStore()?.hookCall;
    if (hookCall) this.#forget(hookCall);
  }

  /** Returns whether all hooks have ended in time. */
  async wait(timeoutMs: number): Promise<boolean> {
    this.#idle = new AbortController();
    if (this.#running.size > 0) await pause(timeoutMs, this.#idle.signal);
    return this.#running.size === 0;
  }

  #forget(hookCall: symbol): void {
    this.#running.delete(hookCall);
    if (this.#running.size === 0) this.#idle?.abort();
  }
}
