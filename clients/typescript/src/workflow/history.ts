/** The steps that the cluster has stored for a job, and a worker's cache of them. */

import { decodeJson, encodeJson } from "../json.js";
import { discardedError, JobOutcome } from "../results.js";
import type { WireChild, WireStep, WireStepPage } from "../wire.js";
import type { EncodedStep } from "./encode.js";
import { abandonedError, createStepError, type StepFailedError } from "./errors.js";

/** An estimate of the memory that a step needs in addition to its name and outcome. */
const STEP_OVERHEAD_BYTES = 200;

export type StepOutcome = { value: unknown } | { error: StepFailedError };

type PageReader = (after: string) => Promise<WireStepPage>;

/** The cluster's record of a step. The steps are undone in descending order of `position`. */
export interface StoredStep extends Omit<WireStep, "result" | "data"> {
  readonly position: number;
  /** The position of the outcome in a replay. */
  readonly order: number;
  /** False for an open wait, and for a step of which the cluster knows only that it has an undo. */
  readonly hasOutcome: boolean;
  readonly isOpen: boolean;
  /** The result or the failure. It stays encoded, so that a handler cannot change what a later run receives. */
  readonly json: string;
  readonly bytes: number;
  /** What the step's code threw, if this worker ran it. */
  thrown: unknown;
}

/** `own` is set if this worker has just recorded the step, because the cluster does not send its result back. */
function toStoredStep({ result, data, ...step }: WireStep, children: WireChild[], own?: EncodedStep): StoredStep {
  const value = step.type === "children" ? children.map((child) => child.result ?? null) : result;
  const json =
    step.status === "success" ? (own?.resultJson ?? encodeJson(value, "step")) : encodeJson({ data, children }, "step");
  const order = step.order ?? Infinity;
  return {
    ...step,
    position: step.position ?? 0,
    order,
    hasOutcome: order !== Infinity,
    isOpen: step.status === "waiting",
    json,
    bytes: STEP_OVERHEAD_BYTES + Buffer.byteLength(step.name + (step.error ?? "") + json),
    thrown: own?.thrown,
  };
}

/** Only for a step that has an outcome. */
export function decodeOutcome(step: StoredStep): StepOutcome {
  const { name, status, error, error_type: errorType, reason } = step;
  if (status === "success") {
    const value = step.type === "sleep" ? undefined : decodeJson(step.json);
    const discarded = step.type === "children" ? (value as unknown[]).map(discardedError).find(Boolean) : undefined;
    if (!discarded) return { value };
    return { error: createStepError(name, { error: discarded.message, reason: discarded.code }, undefined) };
  }
  if (status === "abandoned") return { error: abandonedError(name) };
  const { data, children } = decodeJson(step.json) as { data: unknown; children: WireChild[] };
  // A step that has its own error lists its children only for its undo.
  const outcomes = (error ? [] : children).map((child) => new JobOutcome(child));
  const failure = { timedOut: status === "timeout", error, errorType, reason, data, children: outcomes };
  return { error: createStepError(name, failure, step.thrown) };
}

/** Returns undefined if neither the step nor any of its children has succeeded. */
export function decodeForUndo(step: StoredStep): unknown {
  if (step.status === "success") return decodeJson(step.json);
  const { children } = decodeJson(step.json) as { children: WireChild[] };
  const results = children.map((child) => (child.status === "success" ? (child.result ?? null) : undefined));
  return results.some((result) => result !== undefined) ? results : undefined;
}

export class StepHistory {
  readonly steps = new Map<string, StoredStep>();
  /** Undefined until the cluster has stored a step. */
  version: string | undefined;
  bytes = 0;

  hasOpen(names: Iterable<string>): boolean {
    for (const name of names) if (this.steps.get(name)?.isOpen) return true;
    return false;
  }

  /** The job can suspend before the handler throws a step's error again. */
  keepOriginalErrorsOf(earlier: StepHistory): void {
    for (const step of earlier.steps.values()) {
      const current = step.thrown === undefined ? undefined : this.steps.get(step.name);
      if (current?.order === step.order && current.error === step.error) current.thrown = step.thrown;
    }
  }

  /** Applies all pages of one read, and returns the steps that were added or changed. */
  apply(pages: readonly WireStepPage[], ownSteps?: ReadonlyMap<string, EncodedStep>): StoredStep[] {
    if (pages[0]?.reset) {
      this.steps.clear();
      this.bytes = 0;
    }
    if (pages.length > 0) this.version = pages.at(-1)?.version ?? undefined;

    const childrenByStep = new Map<string, WireChild[]>();
    for (const child of pages.flatMap((page) => page.children)) {
      const siblings = childrenByStep.get(child.step) ?? [];
      siblings[child.index] = child;
      childrenByStep.set(child.step, siblings);
    }

    const changed: StoredStep[] = [];
    for (const step of pages.flatMap((page) => page.steps)) {
      this.bytes -= this.steps.get(step.name)?.bytes ?? 0;
      this.steps.delete(step.name);
      if (step.status === "canceled" || step.status === "reopened") continue;
      const stored = toStoredStep(step, childrenByStep.get(step.name) ?? [], ownSteps?.get(step.name));
      this.steps.set(step.name, stored);
      this.bytes += stored.bytes;
      changed.push(stored);
    }
    return changed;
  }
}

/** The histories of the jobs that a worker ran most recently, and that might run again. */
export class HistoryCache {
  /** The least recently used history comes first. */
  readonly #entries = new Map<number, { history: StepHistory; bytes: number }>();
  #bytes = 0;

  constructor(private readonly maxBytes: number) {}

  /** Removes the history while its job runs, so that a run that has lost its lease shares nothing with the next run. */
  take(jobId: number): StepHistory | undefined {
    const entry = this.#entries.get(jobId);
    this.#entries.delete(jobId);
    this.#bytes -= entry?.bytes ?? 0;
    return entry?.history;
  }

  put(jobId: number, history: StepHistory): void {
    this.take(jobId);
    if (history.version === undefined || history.bytes > this.maxBytes) return;
    this.#entries.set(jobId, { history, bytes: history.bytes });
    this.#bytes += history.bytes;
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.maxBytes) return;
      this.take(oldest);
    }
  }
}

/** Returns `first` and all pages that follow it. */
export async function readPages(first: WireStepPage, readPage: PageReader): Promise<WireStepPage[]> {
  const pages = [first];
  for (let page = first; page.next;) pages.push((page = await readPage(page.next)));
  return pages;
}
