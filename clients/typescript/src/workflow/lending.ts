/**
 * Lets a run wait for work outside steps without keeping other jobs waiting.
 *
 * The run lends its slot, and needs one back before it delivers an outcome or starts a step. If the borrowers take too
 * long, it requeues the job for other workers.
 */

import { monotonicNow } from "../timers.js";
import type { WorkflowHost } from "./host.js";
import type { StepScheduler } from "./scheduler.js";

/** Spares short waits the exchange of a slot, and bounds the number of lenders for each slot. */
const LENDING_DELAY_MS = 100;
/** The part of the job's time limit that a run can spend waiting for a slot. The next step needs the rest. */
const TIME_LIMIT_SHARE = 0.1;

export class SlotLoan {
  /** Set while the run waits for a slot. */
  #deadline: number | undefined;

  constructor(
    private readonly host: WorkflowHost,
    private readonly scheduler: StepScheduler,
  ) {}

  /** Whether the job should continue in another run. */
  get mustYield(): boolean {
    return this.host.isStopping() || monotonicNow() >= (this.#deadline ?? Infinity);
  }

  lendWhenDue(): void {
    const { session, slot } = this.host;
    const dueAt = this.scheduler.activeAt + LENDING_DELAY_MS;
    if (monotonicNow() >= dueAt) session.slots.lend(slot);
    else this.scheduler.wakeUpAt(dueAt);
  }

  /** Returns whether the run has a slot. If not, a turn follows when it has one, or at the deadline. */
  reclaim(): boolean {
    const { grant, session, slot, pendingWorkTimeoutMs } = this.host;
    if (session.slots.reclaim(slot, this.#onReturn)) return true;

    const timeLimitMs = grant.op.timeout_ms ?? Infinity;
    this.#deadline ??= monotonicNow() + Math.min(pendingWorkTimeoutMs, timeLimitMs * TIME_LIMIT_SHARE);
    this.scheduler.wakeUpAt(this.#deadline);
    return false;
  }

  readonly #onReturn = (): void => {
    this.#deadline = undefined;
    this.scheduler.scheduleTurn();
  };
}
