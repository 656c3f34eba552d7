/** Finds the step that has the first outcome. */

import { isRecord } from "../json.js";
import { invalid } from "../validate.js";
import { StepPromise } from "./promises.js";
import type { PendingStep } from "./scheduler.js";

export interface Entrant {
  key: string;
  promise: StepPromise<unknown>;
  step: PendingStep;
}

export function parseEntrants(steps: unknown): Entrant[] {
  const entries = isRecord(steps) ? Object.entries(steps) : [];
  if (entries.length === 0) throw invalid("steps", 'expected an object such as { limit: job.sleep("limit", 1000) }');
  return entries.map(([key, promise]) => {
    if (!(promise instanceof StepPromise) || !promise.step) {
      throw invalid(
        key,
        "expected the promise that step, sleep, waitFor, child or all returned, without then or await",
      );
    }
    if (promise.step.isAbandoned) throw invalid(key, "the step has already lost a race; call a new step for each race");
    return { key, promise: promise as StepPromise<unknown>, step: promise.step };
  });
}

/** Abandons the losers in the turn in which the winner settles, so that none of them can start in between. */
export function runRace(entrants: Entrant[], abandon: (step: PendingStep) => void): Promise<unknown> {
  let settle!: (winner: Promise<unknown>) => void;
  const race = new StepPromise<unknown>(
    (resolve) => (settle = resolve),
    () => entrants.forEach(({ promise }) => promise.markAwaited()),
  );

  let isDecided = false;
  const decide = (): void => {
    const winner = isDecided ? undefined : findWinner(entrants);
    if (!winner) return;
    isDecided = true;
    for (const { step } of entrants) if (step !== winner.step) abandon(step);
    settle(winner.promise.map((value) => ({ winner: winner.key, value })));
  };

  for (const { step } of entrants) (step.listeners ??= []).push(decide);
  decide();
  return race;
}

/** A step that has lost another race decides this race only if all of its steps have. */
function findWinner(entrants: Entrant[]): Entrant | undefined {
  const remaining = entrants.filter(({ step }) => !step.isAbandoned);
  if (remaining.length === 0) return entrants[0];
  const settled = remaining.filter(({ step }) => step.position !== undefined);
  return settled.sort((a, b) => (a.step.position ?? 0) - (b.step.position ?? 0))[0];
}
