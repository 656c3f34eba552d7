// Changes settings, and reads and writes the durations in them.

import { ask } from "./api.js";
import { refreshSoon } from "./dom.js";
import { health } from "./health.js";

/** @type {[string, number, RegExp][]} Each unit's symbol, length and spellings, largest first. */
const UNITS = [
  ["d", 86_400_000, /^(d|days?)$/],
  ["h", 3_600_000, /^(h|hrs?|hours?)$/],
  ["min", 60_000, /^(m|mins?|minutes?)$/],
  ["s", 1000, /^(s|secs?|seconds?)$/],
  ["ms", 1, /^ms$/],
];

/**
 * Returns a function that sends a write, and then refreshes the health and the view.
 * @template [T=unknown]
 * @param {string} path
 * @param {string} method
 * @param {object} [body]
 * @returns {() => Promise<T>}
 */
export function change(path, method, body) {
  return async () => {
    const response = /** @type {T} */ (await ask(path, method, body));
    await health();
    refreshSoon();
    return response;
  };
}

/**
 * Parses a duration such as "30 d", "2h" or "5 minutes". Returns `null` for an empty text or "never". Other text is
 * returned as is, so that the node rejects it with an explanation.
 * @param {string} text
 */
export function milliseconds(text) {
  const normalized = text.trim().toLowerCase();
  if (normalized === "" || normalized === "never") return null;
  const [, amount = "1", name = ""] = /^(\d+(?:\.\d+)?)?\s*([a-z]+)$/.exec(normalized) ?? [];
  const unit = UNITS.find(([, , spellings]) => spellings.test(name));
  return unit ? Math.round(Number(amount) * unit[1]) : text.trim();
}

/**
 * Formats a duration without rounding, so that `milliseconds` reads the same value back.
 * @param {number} ms
 */
export function exactDuration(ms) {
  const [symbol, length] = (ms > 0 && UNITS.find(([, size]) => ms % size === 0)) || ["s", 1000];
  return `${ms / length} ${symbol}`;
}
