/**
 * Keeps a compensation from overtaking the running steps of other branches, whose work it might have to undo.
 *
 * The wait is bounded, because a step can run until the compensation stops it.
 */

import { monotonicNow } from "../timers.js";
import type { StepOptions } from "../worker/handler.js";
import type { WorkflowHost } from "./host.js";
import type { Delivery, PendingStep } from "./scheduler.js";

const OVERLAP_LINE =
  "raftq: starting a compensation although other steps are still running; check their effects, and let all branches end first";

export class CompensationOrder {
  /** The end of the wait for the running steps, from its start until they have ended. */
  #deadline: number | undefined;
  #hasWarned = false;
  readonly #compensations = new Set<string>();
  /** The unmarked `run` steps that have not settled, with the ends of their backoffs. */
  readonly #codeSteps = new Map<PendingStep, number>();
  readonly #backoffEnds = new Map<string, number>();

  constructor(private readonly host: WorkflowHost) {
    for (const { name, wait_ms } of host.grant.replay.backoffs ?? []) {
      this.#backoffEnds.set(name, host.grantedAt + (wait_ms ?? 0));
    }
  }

  /** When the current wait ends, or infinity if no compensation is waiting for running steps. */
  get waitsUntil(): number {
    return this.#deadline !== undefined && !this.#hasWarned ? this.#deadline : Infinity;
  }

  onCalled(step: PendingStep, options: StepOptions): void {
    if (options.compensation) this.#compensations.add(step.name);
    else if (step.type === "run") this.#codeSteps.set(step, this.#backoffEnds.get(step.name) ?? 0);
  }

  /** A compensation may have undone the steps that failed while it waited, so a retry must not reopen them. */
  onDelivered({ step, outcome }: Delivery, failedSteps: Set<string>): void {
    this.#codeSteps.delete(step);
    if ("error" in outcome || !this.#compensations.has(step.name)) return;
    for (const name of failedSteps) if (!this.#compensations.has(name)) failedSteps.delete(name);
  }

  /** Returns whether a compensation must wait now, and logs a warning if it has waited in vain. */
  mustWait(): boolean {
    const now = monotonicNow();
    if (!this.#hasRunningStep(now)) {
      this.#deadline = undefined;
      this.#hasWarned = false;
      return false;
    }

    // The compensation keeps half of the remaining time.
    this.#deadline ??= now + Math.min(this.host.pendingWorkTimeoutMs, (this.host.timesOutAt() - now) / 2);
    if (now < this.#deadline) return true;

    if (!this.#hasWarned) this.host.log(OVERLAP_LINE);
    this.#hasWarned = true;
    return false;
  }

  #hasRunningStep(now: number): boolean {
    for (const [step, dueAt] of this.#codeSteps) if (step.position === undefined && dueAt <= now) return true;
    return false;
  }
}
