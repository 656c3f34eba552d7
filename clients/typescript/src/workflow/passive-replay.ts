/** Decides when the replay of an undo run or a check is over. Such a replay begins no step, and its output is dropped. */

import { summarizeError } from "../worker/text.js";
import type { Interruption } from "./host.js";
import { divergence, skippedSteps } from "./rules.js";
import type { WorkflowRun } from "./run.js";

export class PassiveReplay {
  isOver = false;
  /** Describes the end of the handler. Its other branches can still reach their steps. */
  #ending: string | undefined;

  constructor(private readonly run: WorkflowRun) {}

  watch(handlerResult: Promise<unknown>): void {
    handlerResult.then(
      () => this.onHandlerEnded(),
      (error: unknown) => this.onHandlerEnded(error),
    );
    this.run.scheduler.scheduleTurn();
  }

  onHandlerEnded(error?: unknown): void {
    this.#ending ??= error === undefined ? "has ended" : `has failed (${summarizeError(error)})`;
    this.run.scheduler.scheduleTurn();
  }

  /** Returns whether the handler has come as far as it can. */
  tryEnd(): boolean {
    const { replay, undos, suspension } = this.run;
    if (this.run.scheduler.hasDeliveries) return false;
    if (replay.uncalled.size + undos.missing.size === 0) return (this.isOver = true);

    const isBlocked = this.#ending !== undefined || this.run.scheduler.hasAwaitedStep;
    return (this.isOver = isBlocked && !suspension.mightCatchUp(this.run.scheduler.activeAt));
  }

  /** An undo run needs only the steps that have an undo, so that a diverged workflow can be canceled. */
  conclude(isUndoing: boolean): Interruption {
    const { replay, undos } = this.run;
    const state = this.#ending ?? "is waiting";
    if (replay.isBehind && !isUndoing) return skippedSteps(replay.required, state);
    if (undos.missing.size === 0) return { outcome: { type: "success" } };
    const hint = "deploy code that does, as by a rollback, or skip the remaining undos with `raftq cancel --force`";
    return divergence(undos.missing, `the handler ${state}, and has not supplied their undos`, hint);
  }
}
