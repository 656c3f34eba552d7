/** Decides what a run does while its handler awaits a step that only the cluster can complete. */

import { monotonicNow } from "../timers.js";
import { PendingWorkError } from "../worker/outcomes.js";
import type { WorkflowHost } from "./host.js";
import { HandlerObserver } from "./observer.js";

/** A wait that ends within this time costs less than a suspension and a replay. */
export const LINGER_MS = 1_000;
/** Nothing reports the end of pending work, unless the handler then calls a step. */
const WORK_POLL_MS = 20;
/** How long a handler can work if it is not observed. */
const UNOBSERVED_WORK_MS = 5_000;
const UNKNOWN_WORK_LINE =
  "raftq: suspending the job, although its handler might have pending work outside steps; move that work into a step";

export interface BlockedRun {
  /** When the handler last called a step or received an outcome. */
  activeAt: number;
  /** Whether a wait could end soon, and no other job needs the slot. */
  isWorthLingering: boolean;
}

export type BlockedAction =
  | { type: "work" | "linger"; until: number }
  | { type: "suspend"; resume: boolean; warning?: string }
  | { type: "fail"; error: Error };

export class SuspensionRule {
  /** When the handler was first seen without pending work since its activity at `activeAt`. */
  #idle: { activeAt: number; since: number } | undefined;
  #holdsOutcomes = true;

  constructor(private readonly host: WorkflowHost) {}

  decide({ activeAt, isWorthLingering }: BlockedRun): BlockedAction {
    const { grant, observer } = this.host;
    const now = monotonicNow();
    const canResume = grant.job.step_outcomes === true;
    const isUnobserved = HandlerObserver.isSupported && !observer.isObserving;
    const mightHaveWork = this.#mightHaveWork();
    if (canResume && this.host.isStopping()) return { type: "suspend", resume: mightHaveWork || isUnobserved };
    if (mightHaveWork) {
      this.#idle = undefined;
      const timeoutMs = this.#workTimeoutMs;
      if (now < activeAt + timeoutMs) return { type: "work", until: now + WORK_POLL_MS };
      if (observer.hasWork()) return { type: "fail", error: new PendingWorkError(timeoutMs) };
      return { type: "suspend", resume: false, warning: UNKNOWN_WORK_LINE };
    }
    if (this.#idle?.activeAt !== activeAt) this.#idle = { activeAt, since: now };
    const until = this.#idle.since + Math.min(LINGER_MS, (grant.op.timeout_ms ?? Infinity) / 2);
    if (canResume && isWorthLingering && now < until) return { type: "linger", until };
    // The job has steps from now on, so its next run is observed from the start.
    return { type: "suspend", resume: isUnobserved };
  }

  /**
   * Returns the time of the next check if pending work could still lead the handler to a step with an earlier outcome.
   * A deploy may have removed that step, so this wait times out at most once per run.
   */
  holdOutcomesUntil(activeAt: number): number | undefined {
    if (!this.#holdsOutcomes || !this.#mightHaveWork()) return undefined;
    const now = monotonicNow();
    this.#holdsOutcomes = now < activeAt + this.#workTimeoutMs;
    return this.#holdsOutcomes ? now + WORK_POLL_MS : undefined;
  }

  get #workTimeoutMs(): number {
    return Math.min(this.host.pendingWorkTimeoutMs, this.host.observer.isObserving ? Infinity : UNOBSERVED_WORK_MS);
  }

  #mightHaveWork(): boolean {
    const { grant, observer } = this.host;
    if (observer.isObserving) return observer.mightHaveWork();
    // Resuming the job with an observer costs less than waiting, if both the runtime and the cluster allow that.
    return !HandlerObserver.isSupported || !grant.job.step_outcomes;
  }
}
