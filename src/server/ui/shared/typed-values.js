// The values that users type into forms. The node parses them, so that they mean the same as in the CLI.

import { ask, Refusal } from "./api.js";
import { count, digits } from "./dom.js";

/** @typedef {{ duration_ms?: number, period_ms?: number, count?: number, next?: number[] }} ParsedValues */
/** @typedef {import("./dom.js").Field} Field */

/** @type {[symbol: string, name: string, ms: number][]} Largest first. */
const UNITS = [
  ["d", "day", 86_400_000],
  ["h", "hour", 3_600_000],
  ["min", "minute", 60_000],
  ["s", "second", 1000],
  ["ms", "millisecond", 1],
];

/**
 * @param {Record<string, string>} texts The parameters of `GET /v1/parse`.
 * @returns {Promise<ParsedValues>}
 */
export async function parse(texts) {
  try {
    return await ask(`/v1/parse?${new URLSearchParams(texts)}`);
  } catch (error) {
    if (!(error instanceof Refusal && error.details?.field)) throw error;
    // The user has never seen the parameter's name.
    throw new Error(error.message.replace(`${error.details.field}: `, ""), { cause: error });
  }
}

/** @param {string} text */
export async function parseDuration(text) {
  return Number((await parse({ duration: text })).duration_ms);
}

/** @param {string} text */
export async function parseCount(text) {
  return Number((await parse({ count: text })).count);
}

/**
 * Returns `null` for "never".
 * @param {string} text
 */
export async function parsePeriod(text) {
  return (await parse({ period: text })).period_ms ?? null;
}

/**
 * Returns a field that shows the duration that the node reads from it.
 * @param {Field & { name: string }} field
 * @returns {Field}
 */
export function durationField(field) {
  const { name } = field;
  return { ...field, explain: async (values) => values[name].trim() && inWords(await parseDuration(values[name])) };
}

/**
 * Returns a field that shows the number that the node reads from it.
 * @param {Field & { name: string }} field
 * @returns {Field}
 */
export function countField(field) {
  const { name } = field;
  return { ...field, explain: async (values) => values[name].trim() && digits(await parseCount(values[name])) };
}

/**
 * Formats a duration without rounding, so that the node reads the same value back.
 * @param {number} ms
 */
export function exactDuration(ms) {
  const [symbol, , length] = (ms > 0 && UNITS.find(([, , size]) => ms % size === 0)) || ["s", "second", 1000];
  return `${ms / length} ${symbol}`;
}

/**
 * Spells out a duration without rounding, as in "1 hour 30 minutes".
 * @param {number} ms
 */
export function inWords(ms) {
  const parts = UNITS.flatMap(([, name, size], position) => {
    const amount = Math.floor((ms % (UNITS[position - 1]?.[2] ?? Infinity)) / size);
    return amount > 0 ? count(amount, name) : [];
  });
  return parts.join(" ") || "0 seconds";
}
