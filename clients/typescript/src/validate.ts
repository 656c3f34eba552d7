/** Checks the options that the server never sees, and the option names that plain JavaScript can misspell. */

import { inspect } from "node:util";
import { RaftqError } from "./errors.js";

/** `setTimeout` fires immediately for a longer delay. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

export function invalid(field: string, problem: string, cause?: unknown): RaftqError {
  return new RaftqError("invalid", `invalid ${field}: ${problem}`, { details: { field }, cause });
}

/** Shows a value with its type, so that `"7"` and `7n` do not read as the number 7. */
export function describeValue(value: unknown): string {
  return typeof value === "string" ? `the string ${JSON.stringify(value)}; convert it with Number()` : inspect(value);
}

export function checkRange(field: string, value: number, min: number, max: number): number {
  if (typeof value !== "number" || !(value >= min && value <= max)) {
    throw invalid(field, `expected a number from ${min} to ${max}, but got ${describeValue(value)}`);
  }
  return value;
}

export function checkOptionNames(options: object, known: readonly string[]): void {
  for (const name of Object.keys(options)) {
    if (!known.includes(name)) throw invalid(name, `unknown option; expected one of ${known.join(", ")}`);
  }
}
