/** Warns about submitted limits that have no effect, because their limit group already exists. */

import type { LimitDifference } from "../schemas.js";

/** Bounds the memory of an application that has a limit group for each customer. */
const MAX_REMEMBERED = 1_000;

/** Emits each warning once, because every submission of a kind reports the same difference. */
export class LimitWarnings {
  readonly #emitted = new Set<string>();

  emit({ name, requested, actual }: LimitDifference): void {
    const problem =
      actual === null
        ? `already exists, so the limit of ${requested} does not apply`
        : `keeps its limit of ${actual} instead of ${requested}`;
    const message = `limit group '${name}' ${problem}; change the group with \`raftq limit\``;
    if (this.#emitted.has(message)) return;
    if (this.#emitted.size >= MAX_REMEMBERED) this.#emitted.clear();
    this.#emitted.add(message);
    process.emitWarning(message, { type: "RaftqWarning", code: "limit_difference" });
  }
}
