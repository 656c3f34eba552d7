/** Recognizes the calls that differ from the history, and those that no replay could repeat. */

import { PermanentError } from "../worker/outcomes.js";
import { listSteps } from "./errors.js";
import type { StoredStep } from "./history.js";
import type { Interruption } from "./host.js";
import type { PendingStep, StepIdentity } from "./scheduler.js";

const MAX_DIVERGED_STEPS = 10;
const REPAIRS = "roll back the code, branch on job.changed(), or use `raftq retry` with --from or --accept-code";
export const REPEATED_SUBMISSION = "each replay would repeat a submission or signal outside steps; move it into a step";

/** Fails the job without a retry, and undoes nothing. */
export function misuse(message: string): PermanentError {
  return new PermanentError(message, { reason: "invalid_step" });
}

/** Delays the job without using a retry. */
export function divergence(names: Iterable<string>, problem: string, hint = REPAIRS): Interruption {
  const steps = [...names];
  const message = `cannot replay ${listSteps(steps)}: ${problem}; ${hint}`;
  const diverged = { steps: steps.slice(0, MAX_DIVERGED_STEPS), message };
  return { outcome: { type: "suspension", stepsJson: "[]", diverged } };
}

/** `state` tells what the handler is doing instead. */
export function skippedSteps(names: Iterable<string>, state: string): Interruption {
  return divergence(names, `the handler ${state}, and has not repeated them`);
}

/** Describes how a call differs from its record. */
export function findDifference(call: StepIdentity, stored: StoredStep): string | undefined {
  if (stored.type !== call.type) return `its type has changed from ${stored.type} to ${call.type}`;
  if (stored.status === "started") return undefined;
  const childCount = stored.children ?? 0;
  if (childCount !== call.childCount) return `it has ${call.childCount} children instead of ${childCount}`;
  if (stored.optional && stored.hasOutcome) return undefined;
  if (stored.signal && stored.signal !== call.signal)
    return `it waits for "${call.signal}" instead of "${stored.signal}"`;
  return stored.digest && stored.digest !== call.digest ? "its children have other kinds or payloads" : undefined;
}

/** Describes the work that the end of the handler would drop. Open sleeps and waits for signals have no effect. */
export function findUnfinished(pending: Iterable<PendingStep>): string | undefined {
  const names = [...pending].filter((step) => step.type === "run" || step.childCount > 0).map((step) => step.name);
  if (names.length === 0) return undefined;
  return `the handler has not received the steps ${listSteps(names)}; await them, or abandon them with job.race`;
}

/** `rival` is the wait for the same signal that was pending when the handler called the new wait. */
export function checkNewWait(rival: PendingStep | undefined, hasSubmitted: boolean): void {
  if (rival && !rival.isAbandoned) {
    const problem = `the step "${rival.name}" is still waiting for the signal "${rival.signal}"`;
    throw new Error(`${problem}; await it first, or abandon it with job.race`);
  }
  if (hasSubmitted) throw new Error(REPEATED_SUBMISSION);
}

export function hasWait(steps: Iterable<StepIdentity | StoredStep>): boolean {
  return [...steps].some(({ type }) => type !== "run");
}
