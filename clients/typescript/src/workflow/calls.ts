/** Turns the handler's calls into the steps of a run. */

import type { JobRequest } from "../definition.js";
import { hasCode } from "../errors.js";
import { outsideHandler } from "../scope.js";
import type { Duration } from "../times.js";
import { invalid } from "../validate.js";
import type { StepOptions, UndoOptions, WaitForOptions } from "../worker/handler.js";
import { StepAction } from "./action.js";
import {
  checkName,
  digestOf,
  encodeChildren,
  type EncodedStep,
  encodeOutcome,
  encodeSignalWait,
  encodeSleep,
  failureOf,
  MAX_CHILDREN,
  MAX_INNER_NAME_BYTES,
} from "./encode.js";
import type { WorkflowHost } from "./host.js";
import type { StepPromise } from "./promises.js";
import type { WorkflowRun } from "./run.js";
import type { StepIdentity } from "./scheduler.js";

export interface StepRequest extends StepIdentity {
  options: StepOptions<never>;
  /** Whether the step stores the answer of `changed`. */
  isMarker?: boolean;
  /** Called only if the step has to run or open. */
  begin(): StepAction | EncodedStep | Promise<EncodedStep>;
}

export class StepCalls {
  readonly #changes = new Map<string, Promise<unknown>>();

  constructor(
    private readonly run: WorkflowRun,
    private readonly host: WorkflowHost,
  ) {}

  step(name: string, code: () => unknown, options: StepOptions<never>): Promise<unknown> {
    const begin = (): StepAction => {
      if (typeof code !== "function") throw invalid("action", "expected a function");
      return new StepAction(this.run, name, code, options);
    };
    return this.run.call({ name, type: "run", childCount: 0, options, begin });
  }

  /** A false answer stores nothing, so that the old code can still resume the job. */
  changed(change: string): Promise<unknown> {
    const name = `changed(${change})`;
    const begin = (): StepAction => {
      checkName("name", change, MAX_INNER_NAME_BYTES);
      return new StepAction(this.run, name, () => true, {});
    };

    const { uncalled } = this.run.replay;
    const answer =
      this.#changes.get(name) ??
      (uncalled.size > 0 && !uncalled.has(name)
        ? Promise.resolve(false)
        : this.run.call({ name, type: "run", childCount: 0, options: {}, isMarker: true, begin }));
    this.#changes.set(name, answer);
    return answer;
  }

  all(name: string, jobs: readonly JobRequest[], options: UndoOptions<never>): Promise<unknown> {
    const requests = Array.isArray(jobs) ? [...(jobs as JobRequest[])] : undefined;
    const childCount = requests?.length ?? NaN;
    const step = { name, type: "children", childCount, digest: digestOf(jobs) } as const;
    const begin = (): Promise<EncodedStep> => {
      if (requests && childCount <= MAX_CHILDREN) return this.#encodeChildren(step, requests, Boolean(options.undo));
      throw invalid("jobs", `expected an array of at most ${MAX_CHILDREN} jobs`);
    };
    return this.run.call({ ...step, options, begin });
  }

  child(name: string, request: JobRequest, options: UndoOptions<never>): Promise<unknown> {
    const { undo } = options;
    const undoAll = typeof undo === "function" ? (results?: never[]) => undo(results?.[0]) : undo;
    const children = this.all(name, [request], { ...options, undo: undoAll }) as StepPromise<unknown[]>;
    return outsideHandler(() => children.map(([result]) => result));
  }

  sleep(name: string, ms: Duration, options: object): Promise<unknown> {
    return this.run.call({ name, type: "sleep", childCount: 0, options, begin: () => encodeSleep(name, ms) });
  }

  waitFor(name: string, options: WaitForOptions): Promise<unknown> {
    const step = { name, type: "signal", childCount: 0, signal: options.signalName ?? name } as const;
    return this.run.call({ ...step, options: options as object, begin: () => encodeSignalWait(name, options) });
  }

  async #encodeChildren(step: StepIdentity, requests: JobRequest[], hasUndo: boolean): Promise<EncodedStep> {
    try {
      return encodeChildren(step, await this.host.encodeJobs(requests), hasUndo);
    } catch (error) {
      // An invalid payload can come from data, so it is a failure of the step.
      if (hasCode(error, "invalid", "too_large")) return encodeOutcome(step, failureOf(error));
      throw error;
    }
  }
}
