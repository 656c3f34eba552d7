/** Collects the undos that the handler's calls supply, and puts them in order. */

import type { UndoOptions } from "../worker/handler.js";
import { StepAction } from "./action.js";
import { undoName } from "./encode.js";
import type { StepHistory } from "./history.js";

export class Undos {
  /** The steps that have, or might have, a pending undo for which the handler has supplied no code. */
  readonly missing = new Set<string>();
  /** The stored steps of whose undos the cluster has yet to learn. */
  readonly undeclared: string[] = [];
  /** The undos that have yet to run, with the next one last. Undefined until the replay has ended. */
  remaining: StepAction[] | undefined;
  readonly #supplied: { name: string; action: StepAction }[] = [];

  /** `owner` is the run, if it is going to undo the steps. */
  constructor(
    private readonly history: StepHistory,
    private readonly owner: object | undefined,
  ) {
    for (const { name, undo } of history.steps.values()) if (undo && undo !== "done") this.missing.add(name);
  }

  /** Must be called for each step that an earlier run has started, in the context of the handler's call. */
  onCalled(name: string, undo: UndoOptions<never>["undo"]): void {
    const stored = this.history.steps.get(name);
    if (undo || stored?.undo === "unknown") this.missing.delete(name);
    if (!undo || stored?.undo === "done" || this.remaining) return;

    // A step without a record or an outcome declares its undo when it starts again.
    if (stored?.undo !== "pending" && (stored || this.owner)) this.undeclared.push(name);
    if (!this.owner) return;

    const code = async (): Promise<void> => {
      const outcome = stored?.status === "success" ? stored.decodeOutcome() : {};
      await undo((outcome as { value?: unknown }).value as never);
    };
    this.#supplied.push({ name, action: new StepAction(this.owner, undoName(name), code, {}) });
  }

  /** The cluster must know all undos by now, because it assigns the positions. */
  takeNext(): StepAction | undefined {
    const positionOf = ({ name }: { name: string }): number => this.history.steps.get(name)?.position ?? 0;
    this.remaining ??= this.#supplied.sort((a, b) => positionOf(a) - positionOf(b)).map(({ action }) => action);
    return this.remaining.pop();
  }
}
