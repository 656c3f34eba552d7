/**
 * Decides what a run does while its handler awaits a step that only the cluster can complete.
 *
 * If the handler might have work outside steps, the run waits for a bounded time, and then suspends with a warning.
 * Otherwise, it suspends soon. That can be a mistake, but JavaScript cancels no work, so the mistake shows when the
 * handler continues after the suspension. The job then resumes for a *patient* run, which assumes such work.
 */

import { monotonicNow, setImmediate } from "../timers.js";
import type { StepActions } from "./actions.js";
import type { EncodedStep } from "./encode.js";
import type { StepHistory, StoredStep } from "./history.js";
import type { WorkflowHost } from "./host.js";
import type { PendingStep, StepScheduler } from "./scheduler.js";

/** A wait that ends within this time costs less than a suspension and a replay. */
const LINGER_MS = 1_000;
/** Nothing reports the end of pending work, unless the handler then calls a step. */
const WORK_POLL_MS = 50;
/** The time that a suspension gets to commit before the job's time limit. */
const TIME_LIMIT_MARGIN_MS = 2_000;
const UNKNOWN_WORK_LINE =
  "raftq: suspending the job, although its handler might have pending work outside steps; move that work into a step";

export interface BlockedRun {
  /** When the handler last called a step or received an outcome. */
  activeAt: number;
  /** Whether a wait could end soon, and no other job needs the slot. */
  isWorthLingering: boolean;
  /** Whether the history has an outcome of a step that the handler has not called. */
  hasUnreachedOutcome: boolean;
}

export type BlockedAction =
  { type: "work" | "linger"; until: number } | { type: "suspend"; resume: boolean; warning?: string };

export class SuspensionRule {
  /** How long the run has already waited for a stored step, which a deploy may have removed. */
  #longestVainWaitMs = 0;
  /** Set once the handler has reacted to a suspension that assumed it had no other work. */
  #expectsSilence = false;

  constructor(private readonly host: WorkflowHost) {}

  get mightHaveWork(): boolean {
    return this.#workTimeoutMs() !== undefined;
  }

  decide({ activeAt, isWorthLingering, hasUnreachedOutcome }: BlockedRun): BlockedAction {
    const { grant, work } = this.host;
    const now = monotonicNow();
    // A worker that exits would not see the handler continue.
    if (this.host.isStopping()) return { type: "suspend", resume: true };

    const timeoutMs = this.#workTimeoutMs();
    if (timeoutMs !== undefined) {
      const dueAt = this.#beforeTimeLimit(activeAt + timeoutMs);
      // Each check counts the resources of all lenders, so many of them take turns.
      const nextCheckAt = now + Math.max(WORK_POLL_MS, this.host.slots.pollPauseMs);
      if (now < dueAt) return { type: "work", until: Math.min(dueAt, nextCheckAt) };
      return { type: "suspend", resume: false, warning: UNKNOWN_WORK_LINE };
    }

    const checkAt = hasUnreachedOutcome ? this.awaitStoredStepUntil(activeAt) : undefined;
    if (checkAt !== undefined) return { type: "work", until: checkAt };

    const lingerMs = Math.min(LINGER_MS, (grant.op.timeout_ms ?? Infinity) / 2);
    const until = this.#beforeTimeLimit(activeAt + lingerMs);
    if (isWorthLingering && now < until) return { type: "linger", until };

    // The job has steps from now on, so its next run is watched from the start.
    if (!work.isWatchedFromStart) return { type: "suspend", resume: true };
    setImmediate(() => (this.#expectsSilence = true));
    return { type: "suspend", resume: false };
  }

  /** Returns the time of the next check if work outside steps could still lead the handler to a stored step. */
  awaitStoredStepUntil(activeAt: number): number | undefined {
    const timeoutMs = this.#workTimeoutMs() ?? Math.min(LINGER_MS, this.host.pendingWorkTimeoutMs);
    if (timeoutMs <= this.#longestVainWaitMs) return undefined;

    // The rest of the handler still has to run, so it keeps half of the remaining time.
    const now = monotonicNow();
    if (now < activeAt + Math.min(timeoutMs, (this.host.timesOutAt() - activeAt) / 2)) return now + WORK_POLL_MS;
    this.#longestVainWaitMs = timeoutMs;
    return undefined;
  }

  /**
   * Returns a function that tells until when the handler can still give up a step that an earlier run has abandoned.
   *
   * Work outside steps can take as long as it did in that run. But a wait's duration includes the job's suspensions, so
   * it does not count for a handler that only awaits steps.
   */
  holdAbandonedStep(stored: StoredStep, scheduler: StepScheduler): () => number {
    const earliest = monotonicNow() + this.host.pendingWorkTimeoutMs;
    const latest = earliest + stored.durationMs;
    if (stored.type === "run") return () => latest;

    return () => {
      const now = monotonicNow();
      if (now < earliest || (scheduler.hasAwaitedStep && !this.mightHaveWork)) return earliest;
      return Math.min(latest, now + WORK_POLL_MS);
    };
  }

  /** Called when the handler calls a step or returns after the end of its run. */
  onLateProgress(): void {
    if (!this.#expectsSilence) return;
    this.#expectsSilence = false;
    this.host.resumePatiently();
  }

  /** Returns how long to wait for work outside steps, unless there is no sign of such work. */
  #workTimeoutMs(): number | undefined {
    const { work, isPatient, pendingWorkTimeoutMs } = this.host;
    return isPatient || work.mightBePending() ? pendingWorkTimeoutMs : undefined;
  }

  /** Waiting must not be what makes the job exceed its time limit. */
  #beforeTimeLimit(time: number): number {
    const marginMs = Math.min(TIME_LIMIT_MARGIN_MS, (this.host.grant.op.timeout_ms ?? 0) / 4);
    return Math.min(time, this.host.timesOutAt() - marginMs);
  }
}

/** Returns a test for sleeps and backoffs that outlast any lingering. */
export function findLongDelays(
  newWaits: EncodedStep[],
  history: StepHistory,
  actions: StepActions,
): (step: PendingStep) => boolean {
  const sleepsMs = new Map(newWaits.map(({ name, sleepMs }) => [name, sleepMs]));
  const sleepMsOf = (name: string): number => sleepsMs.get(name) ?? (history.steps.get(name)?.until ?? 0) - Date.now();
  return ({ name, type }) => (type === "sleep" ? sleepMsOf(name) : actions.remainingBackoffMs(name)) > LINGER_MS;
}
