/** The steps that the cluster has stored for a job, and a worker's cache of them. */

import { decodeJson, encodeJson } from "../json.js";
import { JobOutcome } from "../results.js";
import type { StepType, WireChild, WireStep, WireStepPage } from "../wire.js";
import type { EncodedStep } from "./encode.js";
import { abandonedError, createStepError, type StepFailedError } from "./errors.js";

/** An estimate of the memory that a step needs in addition to its name and outcome. */
const STEP_OVERHEAD_BYTES = 200;

export type StepOutcome = { value: unknown } | { error: StepFailedError };

export type PageReader = (after: string) => Promise<WireStepPage>;

export class StoredStep {
  readonly name: string;
  readonly type: StepType;
  readonly status: WireStep["status"];
  /** Whether a replay can omit the step. */
  readonly isOptional: boolean;
  readonly undo: WireStep["undo"];
  readonly digest: WireStep["digest"];
  /** The steps are undone in descending order of this number. */
  readonly position: number;
  readonly childCount: number;
  /** The name of the signal, if the step waits for one. */
  readonly signal: WireStep["signal"];
  /** The position of the outcome in a replay. */
  readonly order: number;
  /** The wall time at which an open sleep or timed wait ends. */
  readonly until: number | undefined;
  /** What the step's code threw, if this worker ran it. */
  thrown: unknown;
  /** The result or the failure. It stays encoded, so that a handler cannot change what a later run receives. */
  readonly #json: string;

  /** `own` is set if this worker has just recorded the step, because the cluster does not send its result back. */
  constructor(step: WireStep, children: WireChild[], own?: EncodedStep) {
    this.name = step.name;
    this.type = step.type;
    this.status = step.status;
    this.isOptional = step.optional === true;
    this.undo = step.undo;
    this.digest = step.digest;
    this.position = step.position ?? 0;
    this.childCount = step.children ?? 0;
    this.signal = step.signal;
    this.thrown = own?.thrown;
    this.order = step.order ?? Infinity;
    this.until = step.until ?? undefined;

    if (step.status !== "success") this.#json = encodeJson({ step, children }, "step");
    else if (step.type === "children") this.#json = encodeJson(children.map(resultOf), "step");
    else this.#json = own?.resultJson ?? encodeJson(step.result, "step");
  }

  get isOpen(): boolean {
    return this.status === "waiting";
  }

  /** False for an open wait, and for a step of which the cluster knows only that it has an undo. */
  get hasOutcome(): boolean {
    return this.order !== Infinity;
  }

  get bytes(): number {
    return STEP_OVERHEAD_BYTES + this.name.length + Buffer.byteLength(this.#json);
  }

  hasSameOutcomeAs(other: StoredStep): boolean {
    return this.#json === other.#json;
  }

  /** Only for a step that has an outcome. */
  decodeOutcome(): StepOutcome {
    if (this.status === "success") return { value: this.type === "sleep" ? undefined : decodeJson(this.#json) };
    if (this.status === "abandoned") return { error: abandonedError(this.name) };
    const { step, children } = decodeJson(this.#json) as { step: WireStep; children: WireChild[] };
    const failure = {
      timedOut: step.status === "timeout",
      error: step.error,
      errorType: step.error_type,
      reason: step.reason,
      data: step.data,
      children: children.map((child) => new JobOutcome(child)),
    };
    return { error: createStepError(this.name, failure, this.thrown) };
  }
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
      if (current?.hasSameOutcomeAs(step)) current.thrown = step.thrown;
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
      const stored = new StoredStep(step, childrenByStep.get(step.name) ?? [], ownSteps?.get(step.name));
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

function resultOf(child: WireChild): unknown {
  return child.result ?? null;
}
