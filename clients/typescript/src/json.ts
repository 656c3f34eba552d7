/**
 * JSON with exact 64-bit integers.
 *
 * Node.js 20 has neither `JSON.rawJSON` nor source text access in revivers, so large integers pass through the
 * built-in functions as strings with a random marker, which application data cannot contain by accident.
 */

import { randomUUID } from "node:crypto";
import { types } from "node:util";
import { messageOf } from "./errors.js";
import { invalid } from "./validate.js";

const MARKER = `${randomUUID()}:`;
const MARKED_NUMBER = new RegExp(`"${MARKER}([^"]+)"`, "g");
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
/** Every unsafe integer has at least 16 digits. V8 skips through the text only if the pattern has no quantifier. */
const LONG_DIGIT_RUN = new RegExp("\\d".repeat(16));
const MAX_NESTING = 100;
/** `JSON.stringify` escapes only the surrogates that have no partner. */
const ESCAPE = /\\(?:(ud[89a-f])|.)/g;
const INTEGER = /^-?\d+$/;

/** Encodes `value`, and throws an `invalid` error that names `field` if JSON would lose data. */
export function encodeJson(value: unknown, field: string): string {
  try {
    const text = JSON.stringify(value ?? null, replaceValue);
    return text.includes(MARKER) ? text.replace(MARKED_NUMBER, "$1") : text;
  } catch (error) {
    throw invalid(field, `${messageOf(error)}; use plain objects, arrays, strings and finite numbers`, error);
  }
}

/** Throws for encoded JSON that the cluster would reject, where that rejection could not reach the caller. */
export function checkStorable(json: string, field: string): void {
  for (const [, surrogate] of json.matchAll(ESCAPE)) {
    if (surrogate) throw invalid(field, "a string has half of a surrogate pair; split text between characters");
  }
  let depth = 0;
  for (const character of json.replace(STRING_OR_NUMBER, "")) {
    if (character === "]" || character === "}") depth -= 1;
    if (character === "[" || character === "{") depth += 1;
    if (depth > MAX_NESTING) throw invalid(field, `arrays and objects can be nested at most ${MAX_NESTING} deep`);
  }
}

/** Decodes `text`. An integer that a `number` cannot hold exactly becomes a `bigint`. */
export function decodeJson(text: string): unknown {
  if (!LONG_DIGIT_RUN.test(text)) return JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    INTEGER.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARKER}${token}"` : token,
  );
  return JSON.parse(marked, (_key, value: unknown) =>
    typeof value === "string" && value.startsWith(MARKER) ? BigInt(value.slice(MARKER.length)) : value,
  );
}

/** Unlike `structuredClone`, creates the objects in the caller's realm, where Jest's strict comparisons expect them. */
export function copyJson<Value>(value: Value, field = "value"): Value {
  return decodeJson(encodeJson(value, field)) as Value;
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** `value` is the result of `toJSON` if the member has that method, so the member itself is read from `this`. */
function replaceValue(this: Record<string, unknown>, key: string, value: unknown): unknown {
  if (typeof value === "bigint") return MARKER + value.toString();
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw new TypeError(`JSON cannot represent ${value}`);
    // The exponent keeps a large `number` from being decoded as a `bigint`.
    if (Math.abs(value) > Number.MAX_SAFE_INTEGER) return MARKER + value.toExponential();
  }
  if (typeof value === "string" || typeof value === "number" || typeof value === "boolean") return value;

  const loss = findLoss(this, key, value);
  if (loss) throw new TypeError(`JSON cannot represent ${loss}${key ? ` at "${key}"` : ""}`);
  return value;
}

/** Names a member that `JSON.stringify` would drop or change without an error. */
function findLoss(holder: Record<string, unknown>, key: string, value: unknown): string | undefined {
  if (value === undefined) return key in holder ? undefined : "a hole in an array";
  if (value === null) return types.isDate(holder[key]) ? "an invalid Date" : undefined;
  if (typeof value !== "object") return `a ${typeof value}`;
  if (Array.isArray(value)) return undefined;
  if ((value as { type?: unknown }).type === "Buffer" && types.isUint8Array(holder[key])) return "a Buffer";

  // Unlike `instanceof`, the tag covers every built-in class with hidden contents, also in Jest's sandbox.
  const tag = Object.prototype.toString.call(value);
  return tag === "[object Object]" ? undefined : `an instance of ${tag.slice("[object ".length, -1)}`;
}
