/** Converts the types of times and durations to milliseconds. */

import { types } from "node:util";
import { isRecord } from "./json.js";
import { invalid } from "./validate.js";

/** A `Date`, a `Temporal.Instant` or a `Temporal.ZonedDateTime`. The shape spares users TypeScript's types for `Temporal`. */
export type Instant = Date | { readonly epochMilliseconds: number };

/** A number of milliseconds, or a `Temporal.Duration`. */
export type Duration = number | { total(unit: "milliseconds"): number };

export function instantToMs(field: string, instant: Instant): number {
  const ms: unknown = types.isDate(instant) ? instant.getTime() : isRecord(instant) && instant.epochMilliseconds;
  if (typeof ms === "number" && !Number.isNaN(ms)) return ms;
  throw invalid(field, "expected a valid Date, a Temporal.Instant or a Temporal.ZonedDateTime");
}

export function durationToMs(field: string, duration: Duration): number {
  if (typeof duration !== "object") return duration;
  try {
    return duration.total("milliseconds");
  } catch (error) {
    throw invalid(field, "expected milliseconds, or a Temporal.Duration without weeks, months or years", error);
  }
}
