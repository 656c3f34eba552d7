/**
 * Decides what a run does while its handler awaits a step that only the cluster can complete.
 *
 * The run outlasts the handler's known timers. If the handler might have other work outside steps, the run waits for a
 * bounded time, and then suspends with a warning. Otherwise, it suspends soon. Either can be a mistake, but JavaScript
 * cancels no work, so the mistake shows when the handler continues after the suspension. The job then resumes for a
 * *patient* run, which waits long enough for that work.
 */

import { afterMicrotasks, monotonicNow } from "../timers.js";
import type { WorkflowHost } from "./host.js";

/** A wait that ends within this time costs less than a suspension and a replay. */
export const LINGER_MS = 1_000;
/** Nothing reports the end of pending work, unless the handler then calls a step. */
export const WORK_POLL_MS = 50;
/** The time that a suspension gets to commit before the job's time limit. */
const TIME_LIMIT_MARGIN_MS = 2_000;
const UNKNOWN_WORK_LINE =
  "raftq: suspending the job, although its handler might have pending work outside steps; move that work into a step";

export interface BlockedRun {
  /** When the handler last called a step or received an outcome. */
  activeAt: number;
  /** Whether a wait could end soon, and no other job needs the slot. */
  isWorthLingering: boolean;
  /** Whether the handler has yet to call a required step. */
  isBehind: boolean;
}

export type BlockedAction =
  | { type: "work" | "linger"; until: number }
  | { type: "suspend"; resume: boolean; warning?: string }
  | { type: "diverge" }
  | { type: "refuse"; message: string };

export class SuspensionRule {
  /** How long the run has already waited for a stored step, which a deploy may have removed. */
  #longestVainWaitMs = 0;
  /** When the handler was last active. Set once it has reacted to a suspension, after which it should stay silent. */
  #silentSince: number | undefined;

  constructor(private readonly host: WorkflowHost) {}

  get mightHaveWork(): boolean {
    return this.#workTimeoutMs() !== undefined;
  }

  decide({ activeAt, isWorthLingering, isBehind }: BlockedRun): BlockedAction {
    const { grant, work } = this.host;
    const now = monotonicNow();
    // A worker that exits would not see the handler continue.
    if (this.host.isStopping()) return { type: "suspend", resume: true };

    // Each check counts the resources of all lenders, so many of them take turns.
    const nextCheckAt = now + Math.max(WORK_POLL_MS, this.host.session.slots.pollPauseMs);
    if (work.hasTimer) {
      const dueAt = this.#beforeTimeLimit(Infinity);
      if (now < dueAt) return { type: "work", until: Math.min(dueAt, nextCheckAt) };
      return { type: "refuse", message: "cannot suspend the job: its handler has a timer; clear it, or use job.sleep" };
    }
    if (isBehind) return this.mightCatchUp(activeAt) ? { type: "work", until: nextCheckAt } : { type: "diverge" };

    const timeoutMs = this.#workTimeoutMs();
    if (timeoutMs !== undefined) {
      const dueAt = this.#beforeTimeLimit(activeAt + timeoutMs);
      if (now < dueAt) return { type: "work", until: Math.min(dueAt, nextCheckAt) };
      this.#expectSilence(activeAt);
      return { type: "suspend", resume: false, warning: UNKNOWN_WORK_LINE };
    }

    const lingerMs = Math.min(LINGER_MS, (grant.op.timeout_ms ?? Infinity) / 2);
    const until = this.#beforeTimeLimit(activeAt + lingerMs);
    if (isWorthLingering && now < until) return { type: "linger", until };

    // The job has steps from now on, so its next run is watched from the start.
    if (!work.isWatchedFromStart) return { type: "suspend", resume: true };
    this.#expectSilence(activeAt);
    return { type: "suspend", resume: false };
  }

  /** Whether work outside steps could still lead a blocked handler to the rest of its history. */
  mightCatchUp(activeAt: number): boolean {
    // A check gets no second, patient run.
    const { session, work, pendingWorkTimeoutMs } = this.host;
    const timeoutMs = session.isCheck && work.hasEverStarted ? pendingWorkTimeoutMs : this.#catchUpTimeoutMs();
    if (monotonicNow() < this.#endOfWait(activeAt, timeoutMs)) return true;
    this.#expectSilence(activeAt);
    return false;
  }

  /** Returns the time of the next check if such work could lead to a step that the run can also do without. */
  awaitStoredStepUntil(activeAt: number): number | undefined {
    const timeoutMs = this.#catchUpTimeoutMs();
    if (timeoutMs <= this.#longestVainWaitMs) return undefined;

    const now = monotonicNow();
    if (now < this.#endOfWait(activeAt, timeoutMs)) return now + WORK_POLL_MS;
    this.#longestVainWaitMs = timeoutMs;
    return undefined;
  }

  /** Called when the handler calls a step, submits a job or returns after the end of its run. */
  onLateProgress(): void {
    if (this.#silentSince === undefined) return;
    this.host.resumePatiently(Math.max(this.host.pendingWorkTimeoutMs, 2 * (monotonicNow() - this.#silentSince)));
    this.#silentSince = undefined;
  }

  /**
   * The handler unwinds in microtasks, and the very next callback of the event loop can already end its other work.
   * A patient run is not repeated, because slow cleanup looks like such work every time.
   */
  #expectSilence(activeAt: number): void {
    if (this.host.patienceMs === undefined) afterMicrotasks(() => (this.#silentSince = activeAt));
  }

  /** Returns how long to wait for work outside steps, unless there is no sign of such work. */
  #workTimeoutMs(): number | undefined {
    const { work, patienceMs, pendingWorkTimeoutMs } = this.host;
    return patienceMs ?? (work.mightBePending() ? pendingWorkTimeoutMs : undefined);
  }

  #catchUpTimeoutMs(): number {
    return this.#workTimeoutMs() ?? Math.min(LINGER_MS, this.host.pendingWorkTimeoutMs);
  }

  /** The rest of the handler still has to run, so it keeps half of the remaining time. */
  #endOfWait(activeAt: number, timeoutMs: number): number {
    return activeAt + Math.min(timeoutMs, (this.host.timesOutAt() - activeAt) / 2);
  }

  /** Waiting must not be what makes the job exceed its time limit. */
  #beforeTimeLimit(time: number): number {
    const marginMs = Math.min(TIME_LIMIT_MARGIN_MS, (this.host.grant.op.timeout_ms ?? 0) / 4);
    return Math.min(time, this.host.timesOutAt() - marginMs);
  }
}
