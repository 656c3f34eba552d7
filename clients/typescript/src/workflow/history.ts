/** The steps that earlier runs of a job have recorded. */

import { JobOutcome } from "../results.js";
import type { StepType, WireChild, WireStep, WireStepPage } from "../wire.js";
import { StepFailedError } from "./errors.js";

export type StepOutcome = { value: unknown } | { error: StepFailedError };

export interface RecordedStep {
  type: StepType;
  childCount: number;
  /** The position of the outcome in a replay. */
  order: number;
  /** Undefined for an open wait. */
  outcome: StepOutcome | undefined;
}

/** Returns the steps by name, starting from the page in the grant. */
export async function readHistory(
  first: WireStepPage,
  readPage: (after: string) => Promise<WireStepPage>,
): Promise<Map<string, RecordedStep>> {
  const pages = [first];
  for (let page = first; page.next;) pages.push((page = await readPage(page.next)));
  const childrenByStep = new Map<string, WireChild[]>();
  for (const child of pages.flatMap((page) => page.children)) {
    const siblings = childrenByStep.get(child.step) ?? [];
    siblings[child.index] = child;
    childrenByStep.set(child.step, siblings);
  }
  const steps = pages.flatMap((page) => page.steps);
  return new Map(steps.map((step) => [step.name, toRecordedStep(step, childrenByStep.get(step.name) ?? [])]));
}

function toRecordedStep(step: WireStep, children: WireChild[]): RecordedStep {
  const outcome = step.status === "waiting" ? undefined : outcomeOf(step, children);
  return { type: step.type, childCount: step.children ?? 0, order: step.order ?? Infinity, outcome };
}

function outcomeOf({ name, type, status, result = null, error }: WireStep, records: WireChild[]): StepOutcome {
  if (status !== "success") {
    const children = records.map((record) => new JobOutcome(record));
    return { error: new StepFailedError(name, { timedOut: status === "timeout", error, children }) };
  }
  if (type === "children") return { value: records.map((record) => record.result ?? null) };
  return { value: type === "sleep" ? undefined : result };
}
