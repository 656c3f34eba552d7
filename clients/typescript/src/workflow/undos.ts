/** Collects the undos that the handler's calls supply, and puts them in order. */

import type { UndoOptions } from "../worker/handler.js";
import { StepAction } from "./action.js";
import { hasRequest, undoName } from "./encode.js";
import { decodeForUndo, type StepHistory } from "./history.js";
import { misuse } from "./rules.js";

export class Undos {
  /** The steps that have, or might have, a pending undo for which the handler has supplied no code, latest first. */
  readonly missing: Set<string>;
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
    const due = [...history.steps.values()].filter(({ undo }) => undo && undo !== "done");
    this.missing = new Set(due.sort((a, b) => b.position - a.position).map(({ name }) => name));
  }

  /** Must be called for each step that an earlier run has started, in the context of the handler's call. */
  onCalled(name: string, undo: UndoOptions<never>["undo"]): void {
    if (this.remaining) return;
    const stored = this.history.steps.get(name);
    if (undo || stored?.undo === "unknown") this.missing.delete(name);
    if (!undo || stored?.undo === "done") return;

    // A step without a record or an outcome declares its undo when it starts again.
    if (stored?.undo !== "pending" && (stored || this.owner)) this.undeclared.push(name);
    if (!this.owner) return;

    const code = async (): Promise<void> => {
      const returned = await undo((stored && decodeForUndo(stored)) as never);
      const cause = describeUnrunWork(Array.isArray(returned) ? await settleAll(returned) : [returned]);
      if (cause) throw misuse(`cannot undo step "${name}": its undo returns ${cause}`);
    };
    this.#supplied.push({ name, action: new StepAction(this.owner, undoName(name), code, {}) });
  }

  /** Stops before the first missing undo. The cluster must know all undos by now, because it assigns the positions. */
  takeNext(): StepAction | undefined {
    const positionOf = (name: string): number => this.history.steps.get(name)?.position ?? 0;
    const [stop] = this.missing;
    this.remaining ??= this.#supplied
      .filter(({ name }) => stop === undefined || positionOf(name) > positionOf(stop))
      .sort((a, b) => positionOf(a.name) - positionOf(b.name))
      .map(({ action }) => action);
    return this.remaining.pop();
  }
}

/** Awaits what `items.map(async ...)` has started. A failure also waits for the others, which a retry must not overlap. */
async function settleAll(items: unknown[]): Promise<unknown[]> {
  return (await Promise.allSettled(items)).map((item) => {
    if (item.status === "rejected") throw item.reason;
    return item.value;
  });
}

function describeUnrunWork(items: unknown[]): string | undefined {
  if (hasRequest(items)) return "a request, which runs nothing; pass it to submitAll";
  if (items.some((item) => typeof item === "function")) {
    return "a function, which runs nothing; call it, or return nothing";
  }
  // Other iterators, such as a database cursor, can be the result of finished work.
  const isLazy = items.some((item) => /Generator]|Iterator Helper]/.test(Object.prototype.toString.call(item)));
  return isLazy ? "a lazy iterator, which runs nothing; use a loop or an array" : undefined;
}
