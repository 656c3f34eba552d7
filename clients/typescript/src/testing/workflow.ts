/** The steps and signals of one job in the in-memory cluster. Times are on the simulated clock. */

import { RaftqError } from "../errors.js";
import type { StepType, WireChild, WireResult, WireStep, WireStepPage } from "../wire.js";
import { awaitsRetry, isFinal, type Spec, type StoredJob } from "./job.js";

/** Also the range of orders for one kind of outcome in one run. */
const MAX_STEPS = 10_000;

export interface StepSpec {
  name: string;
  type: StepType;
  result?: unknown;
  error?: string;
  jobs?: Spec[];
  ms?: number;
  signal?: string;
  timeout_ms?: number;
}

export interface StoredChild {
  job: StoredJob;
  /** False for a job that a unique key found, which is never canceled or retried with the parent. */
  isOwned: boolean;
  outcome?: Omit<WireResult, "id" | "index">;
}

interface StoredStep {
  spec: StepSpec;
  status: WireStep["status"];
  order?: number;
  result?: unknown;
  deadline: number;
  children: StoredChild[];
}

/** A step that the job does not have yet, or whose outcome is void. */
export interface NewStep {
  spec: StepSpec;
  /** The children from before a retry, until they are replaced by the children to wait for. */
  children: StoredChild[];
}

export class StoredWorkflow {
  isSuspended = false;
  /** The steps that a retry reopens. */
  failedSteps: string[] = [];
  readonly #steps = new Map<string, StoredStep>();
  readonly #signals: { name: string; value: unknown }[] = [];
  readonly #signalKeys = new Set<string>();
  #run = 0;
  #outcomes = 0;
  /** Whether a wait has ended since the last grant. */
  #hasNews = false;

  get hasSteps(): boolean {
    return this.#steps.size > 0;
  }

  /** Returns the steps to replay. */
  beginRun(): WireStepPage {
    this.#run += 1;
    this.#outcomes = 0;
    this.#hasNews = false;
    this.failedSteps = [];
    const steps = [...this.#steps.values()].filter((step) => !isVoid(step));
    const children = steps.filter((step) => step.status !== "waiting").flatMap(toWireChildren);
    return { steps: steps.map(toWireStep), children, next: null };
  }

  selectNew(specs: StepSpec[]): NewStep[] {
    if (this.#steps.size + specs.filter(({ name }) => !this.#steps.has(name)).length > MAX_STEPS) {
      throw new RaftqError("too_large", `a job can have at most ${MAX_STEPS} steps; move some into child jobs`);
    }
    return specs.flatMap((spec) => {
      const old = this.#steps.get(spec.name);
      if (!old) return [{ spec, children: [] }];
      if (old.spec.type !== spec.type || old.children.length !== (spec.jobs?.length ?? 0)) {
        throw new RaftqError("conflict", `step '${spec.name}' was recorded with another type or number of children`);
      }
      return isVoid(old) ? [{ spec, children: old.children }] : [];
    });
  }

  add({ spec, children }: NewStep, now: number): void {
    const old = this.#steps.get(spec.name);
    // A wait that was only interrupted by the end of its job keeps its deadline.
    const deadline = old?.status === "canceled" ? old.deadline : now + (spec.ms ?? spec.timeout_ms ?? Infinity);
    const step: StoredStep = { spec, status: "waiting", deadline, children };
    this.#steps.set(spec.name, step);
    if (spec.type === "run") this.#endStep(step, spec.error === undefined ? "success" : "error", spec.result);
    else if (spec.type === "signal") this.#consumeSignal(step);
  }

  suspend(): void {
    this.isSuspended = !this.#hasNews && this.#openWaits().length > 0;
  }

  hasReceived(key: string): boolean {
    return this.#signalKeys.has(key);
  }

  receiveSignal(name: string, value: unknown, key: string): void {
    this.#signalKeys.add(key);
    this.#signals.push({ name, value });
    for (const step of this.#openWaits()) if (step.spec.type === "signal") this.#consumeSignal(step);
  }

  /** Ends the waits whose children have ended or whose deadline has passed. */
  updateWaits(now: number): void {
    const waits = this.#openWaits();
    for (const step of waits.filter(({ spec }) => spec.type === "children")) {
      for (const child of step.children) if (!child.outcome) copyOutcome(child);
      if (!step.children.every((child) => child.outcome)) continue;
      this.#endStep(step, step.children.every((child) => child.outcome?.status === "success") ? "success" : "error");
    }
    const due = waits.filter(({ deadline }) => deadline <= now).sort((a, b) => a.deadline - b.deadline);
    for (const step of due) this.#endStep(step, step.spec.type === "sleep" ? "success" : "timeout");
  }

  /** The children that keep this job waiting. */
  awaitedChildren(): StoredChild[] {
    return this.#openWaits().flatMap((step) => step.children.filter((child) => !child.outcome));
  }

  cancelWaits(): void {
    for (const step of this.#openWaits()) step.status = "canceled";
    this.isSuspended = false;
  }

  reopenFailedSteps(): void {
    for (const name of this.failedSteps) {
      const step = this.#steps.get(name);
      if (step?.status === "error" || step?.status === "timeout") step.status = "reopened";
    }
  }

  #openWaits(): StoredStep[] {
    return [...this.#steps.values()].filter((step) => step.status === "waiting");
  }

  #consumeSignal(step: StoredStep): void {
    const index = this.#signals.findIndex(({ name }) => name === (step.spec.signal ?? step.spec.name));
    if (index >= 0) this.#endStep(step, "success", this.#signals.splice(index, 1)[0]?.value);
  }

  /** A run never sees the waits that end after its grant, so they follow all steps that the run records. */
  #endStep(step: StoredStep, status: WireStep["status"], result?: unknown): void {
    const isWait = step.spec.type !== "run";
    const order = (2 * this.#run + Number(isWait)) * MAX_STEPS + this.#outcomes++;
    Object.assign(step, { status, result, order });
    if (!isWait) return;
    this.#hasNews = true;
    this.isSuspended = false;
  }
}

function isVoid({ status }: StoredStep): boolean {
  return status === "canceled" || status === "reopened";
}

function copyOutcome(child: StoredChild): void {
  const { job } = child;
  if (job.status === "success") {
    child.outcome = { status: "success", result: job.result };
  } else if (job.status === "error" || awaitsRetry(job)) {
    child.outcome = { status: "error", fail_reason: job.failReason ?? null, error: job.error ?? null };
  } else if (isFinal(job)) {
    child.outcome = { status: "canceled", fail_reason: job.failReason === "deleted" ? "deleted" : null };
  }
}

function toWireStep({ spec: { name, type, error }, status, order, result, children }: StoredStep): WireStep {
  return { name, type, status, order: order ?? null, result, error: error ?? null, children: children.length };
}

function toWireChildren({ spec, children }: StoredStep): WireChild[] {
  return children.map(({ job, outcome }, index) => ({ step: spec.name, index, id: job.id, status: null, ...outcome }));
}
