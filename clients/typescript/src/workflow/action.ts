/** The code of a `run` step, with its own signal and time limit. */

import { AsyncResource } from "node:async_hooks";
import { onAbort } from "../signals.js";
import { clearTimeout, monotonicNow, setTimeout } from "../timers.js";
import { MAX_TIMER_MS } from "../validate.js";
import type { StepOptions } from "../worker/handler.js";
import { JobAbortedError, StepTimeoutError } from "../worker/outcomes.js";
import { runAs } from "../scope.js";

export type ActionEnd = { result: unknown } | { error: unknown };

export class StepAction {
  /** Whether the code has called a step, which has already failed the job. */
  calledStep = false;
  /** Whether a `record` call has listed this step as running. */
  isAnnounced = false;
  startedAt: number | undefined;
  abortReason: Error | undefined;
  readonly #code: () => unknown;
  #controller: AbortController | undefined;
  #timer: NodeJS.Timeout | undefined;
  #onEnd: ((end: ActionEnd) => void) | undefined;

  /** `owner` identifies the run. */
  constructor(
    readonly owner: object,
    readonly name: string,
    code: () => unknown,
    readonly options: StepOptions<never>,
  ) {
    // The code starts later, but belongs to the caller's asynchronous context, such as its trace.
    const context = new AsyncResource("raftq.step");
    this.#code = () => context.runInAsyncScope(() => runAs(this, code));
  }

  get isRunning(): boolean {
    return this.#onEnd !== undefined;
  }

  get elapsedMs(): number {
    return this.startedAt === undefined ? 0 : monotonicNow() - this.startedAt;
  }

  /** Returns the step's signal. It keeps following `jobSignal` after the step, which might have left work behind. */
  signalWithin(jobSignal: AbortSignal): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      if (this.abortReason) this.#controller.abort(this.abortReason);
      onAbort(jobSignal, () => this.abort(jobSignal.reason as Error));
    }
    return this.#controller.signal;
  }

  /** Calls `onEnd` once, unless the action is discarded first. Resolves when the code has ended, which can be later. */
  start(onEnd: (end: ActionEnd) => void): Promise<void> {
    const { timeLimitMs = Infinity } = this.options;
    this.#onEnd = onEnd;
    this.startedAt = monotonicNow();
    if (timeLimitMs <= MAX_TIMER_MS) this.#timer = setTimeout(() => this.#timeOut(), timeLimitMs);
    return this.#run().then((end) => (this.elapsedMs > timeLimitMs ? this.#timeOut() : this.#end(end)));
  }

  abort(reason: Error): void {
    this.abortReason ??= reason;
    this.#controller?.abort(this.abortReason);
  }

  /** Signals running code to stop, and ignores how it ends. */
  discard(): void {
    if (!this.isRunning) return;
    this.#onEnd = undefined;
    clearTimeout(this.#timer);
    this.abort(new JobAbortedError("abandoned"));
  }

  async #run(): Promise<ActionEnd> {
    try {
      return { result: await this.#code() };
    } catch (error) {
      return { error };
    }
  }

  #timeOut(): void {
    if (!this.isRunning) return;
    this.abort(new JobAbortedError("timeout", "the step exceeded its time limit"));
    this.#end({ error: new StepTimeoutError(this.name, this.options.timeLimitMs ?? 0) });
  }

  #end(end: ActionEnd): void {
    const onEnd = this.#onEnd;
    this.#onEnd = undefined;
    clearTimeout(this.#timer);
    onEnd?.(end);
  }
}
