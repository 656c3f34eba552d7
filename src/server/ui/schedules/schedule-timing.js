// Converts between a schedule's timing and the text that people read and type.

import { exactDuration, milliseconds } from "../shared/settings.js";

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
 * Returns the text from which `parseTiming` reads the same timing.
 * @param {Timing} timing
 */
export function timingText({ cron, every_ms: everyMs = 0 }) {
  return cron ?? `every ${exactDuration(everyMs)}`;
}

/**
 * Describes a timing in words if it is a simple one, and otherwise returns the cron expression.
 * @param {Timing} timing
 */
export function describeTiming(timing) {
  if (!timing.cron) return timingText(timing);
  const [, minute, hour, days] = /^(\d\d?) (\d\d?) \* \* (\S+)$/.exec(timing.cron) ?? [];
  const [name] = [...DAYS].find(([, field]) => field === days) ?? [];
  const text = name ? `every ${name} at ${hour.padStart(2, "0")}:${minute.padStart(2, "0")}` : timing.cron;
  return `${text} ${timing.time_zone}`;
}

/**
 * Parses a cron expression, an interval such as "every 5 min", or a time such as "every Monday at 8:30".
 * @param {string} text
 * @param {string} zone
 * @returns {Timing}
 */
export function parseTiming(text, zone) {
  const [, every] = /^every\s+(.*)$/i.exec(text.trim()) ?? [];
  const cron = every === undefined ? text.trim() : dailyCron(every);
  if (cron) return { cron, time_zone: zone.trim() };
  const everyMs = milliseconds(every ?? "");
  if (typeof everyMs === "number") return { every_ms: everyMs };
  throw new Error(`invalid timing '${text.trim()}': expected a cron expression, "every 5 min" or "every day at 3:00"`);
}

/** @param {string} text */
function dailyCron(text) {
  const [, day, hour, minute = "0"] = /^([a-z]{3,}?)s?(?:\s+at)?\s+(\d\d?)(?::(\d\d))?$/.exec(text.toLowerCase()) ?? [];
  const [, days] = [...DAYS].find(([name]) => day && name.toLowerCase().startsWith(day)) ?? [];
  return days && `${Number(minute)} ${Number(hour)} * * ${days}`;
}
