/** Delays a return or continuation until the handler's other branches have received their `run` steps. */

import { RunEndedError } from "./errors.js";
import type { WorkflowHost } from "./host.js";
import type { WorkflowRun } from "./run.js";
import type { Delivery } from "./scheduler.js";

export class Leftovers {
  /** Set during the delay. Rejects if the run ends first. */
  received: Promise<void> | undefined;
  #settle: ((error?: Error) => void) | undefined;
  readonly #deliveries: Delivery[] = [];

  constructor(
    private readonly run: WorkflowRun,
    private readonly host: WorkflowHost,
  ) {}

  /** Returns nothing if there is no reason for a delay. */
  receive(): Promise<void> | undefined {
    if (this.received || this.run.passive || !this.#mustWait(false)) return this.received;
    this.host.scope.catchRejections((error) => this.run.failWithUncaught(error));
    this.run.scheduler.scheduleTurn();
    return (this.received = new Promise((resolve, reject) => {
      this.#settle = (error) => (error ? reject(error) : resolve());
    }));
  }

  onDelivered(delivery: Delivery): void {
    if (this.received && "error" in delivery.outcome) this.#deliveries.push(delivery);
  }

  /** Returns whether the delay has ended just now. */
  tryEnd(): boolean {
    const { run } = this;
    if (!this.received || (!run.interruption && this.#mustWait(run.replay.isBehind))) return false;

    // Node.js never reports a step's own promise as unhandled.
    const { outcome } = this.#deliveries.find(({ step }) => !step.isAwaited) ?? {};
    if (outcome && "error" in outcome) run.failWithUncaught(outcome.error);
    this.host.scope.catchRejections(undefined);
    this.received = undefined;
    this.#settle?.(run.interruption && new RunEndedError(run.interruption.cause));
    return true;
  }

  /** Unreceived children fail the job, so no further step should start. */
  #mustWait(isBehind: boolean): boolean {
    let hasWork = isBehind;
    for (const { type, childCount } of this.run.scheduler.pending.values()) {
      if (childCount > 0) return false;
      hasWork ||= type === "run";
    }
    return hasWork;
  }
}
