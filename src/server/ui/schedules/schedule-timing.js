// Describes a schedule's timing in words.

import { exactDuration } from "../shared/typed-values.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Schedule} Schedule */
/** @typedef {Pick<Schedule, "cron" | "time_zone" | "every_ms">} Timing */

/** The cron field of each word for days. */
const DAYS = new Map([
  ["day", "*"],
  ["weekday", "1-5"],
  ...["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"].map(
    (name, index) => /** @type {[string, string]} */ ([name, String(index)]),
  ),
]);

/**
 * Describes a timing in words if it is a simple one, and otherwise returns the cron expression.
 * @param {Timing} timing
 */
export function describeTiming(timing) {
  if (!timing.cron) return `every ${exactDuration(timing.every_ms ?? 0)}`;
  const [, minute, hour, days] = /^(\d\d?) (\d\d?) \* \* (\S+)$/.exec(timing.cron) ?? [];
  const [name] = [...DAYS].find(([, field]) => field === days) ?? [];
  const text = name ? `every ${name} at ${hour.padStart(2, "0")}:${minute.padStart(2, "0")}` : timing.cron;
  return `${text} ${timing.time_zone}`;
}
