/** Warns about submissions that succeed, but will not do what they appear to do. */

import type { LimitDifference } from "../schemas.js";
import type { JobDraft } from "./draft.js";

const DEFAULT_BACKOFF = { baseMs: 30_000, capMs: 1_800_000 };
/** Bounds the memory of an application that has a limit group for each customer. */
const MAX_REMEMBERED = 1_000;

/** Emits each warning once, because every submission of a kind has the same problem. */
export class SubmitWarnings {
  readonly #emitted = new Set<string>();

  checkBackoff({ kind, backoff }: JobDraft): void {
    if (!backoff) return;
    const { baseMs = DEFAULT_BACKOFF.baseMs, capMs = DEFAULT_BACKOFF.capMs } = backoff;
    if (baseMs > capMs) {
      const problem = `has a baseMs of ${baseMs}, above its capMs of ${capMs}, so its delays follow neither`;
      this.#emit("backoff_above_cap", kind, `the backoff of '${kind}' ${problem}; set both`);
    }
  }

  /** An empty list is an explicit request for no limits, whereas other lists are often meant as additions. */
  checkLimits({ kind, limits }: JobDraft, declared: readonly string[] | undefined): void {
    const names = limitNames(limits);
    if (names.length === 0 || limitNames(declared).every((name) => names.includes(name))) return;
    const problem = `drops a limit of '${kind}', because its limits replace ${JSON.stringify(declared)}`;
    this.#emit("limit_dropped", kind, `a submission ${problem}; repeat those entries in the list to keep them`);
  }

  reportLimit({ name, requested, actual }: LimitDifference): void {
    const problem =
      actual === null
        ? `already exists, so the limit of ${requested} does not apply`
        : `keeps its limit of ${actual} instead of ${requested}`;
    const message = `limit group '${name}' ${problem}; change the group with \`raftq limit\``;
    this.#emit("limit_difference", message, message);
  }

  #emit(code: string, subject: string, message: string): void {
    const key = `${code} ${subject}`;
    if (this.#emitted.has(key)) return;
    if (this.#emitted.size >= MAX_REMEMBERED) this.#emitted.clear();
    this.#emitted.add(key);
    process.emitWarning(message, { type: "RaftqWarning", code });
  }
}

/** Returns `smtp` for both `smtp` and `smtp:5/s`. The cluster explains what is malformed. */
function limitNames(entries: unknown): string[] {
  return Array.isArray(entries) ? entries.map((entry) => String(entry).replace(/:[^:]*$/, "")) : [];
}
