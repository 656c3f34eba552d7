/** JSON with exact 64-bit integers. */

import { types } from "node:util";
import { messageOf } from "./errors.js";
import { invalid } from "./validate.js";

/** The linter's TypeScript 5 does not declare these features. */
const exactJson = JSON as {
  rawJSON(text: string): unknown;
  parse(text: string, reviver: typeof reviveInteger): unknown;
};

const STRING = /"[^"\\]*(?:\\.[^"\\]*)*"/g;
/** Every unsafe integer has at least 16 digits. V8 skips through the text only if the pattern has no quantifier. */
const LONG_DIGIT_RUN = new RegExp("\\d".repeat(16));
/** The slower test, which the long fraction of a float does not pass. */
const LONG_INTEGER = /(?<![\d.])\d{16}/;
const MAX_NESTING = 100;
/** `JSON.stringify` escapes only the surrogates that have no partner. */
const ESCAPE = /\\(?:(ud[89a-f]..)|.)/g;
const INTEGER = /^-?\d+$/;

/** Encodes `value`, and throws an `invalid` error that names `field` if JSON would lose data. */
export function encodeJson(value: unknown, field: string): string {
  try {
    return JSON.stringify(value ?? null, replaceValue);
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
  for (const character of json.replace(STRING, "")) {
    if (character === "]" || character === "}") depth -= 1;
    if (character === "[" || character === "{") depth += 1;
    if (depth > MAX_NESTING) throw invalid(field, `arrays and objects can be nested at most ${MAX_NESTING} deep`);
  }
}

/** Replaces each half of a surrogate pair in encoded JSON with U+FFFD. */
export function toWellFormedJson(json: string): string {
  return json.replace(ESCAPE, (escape, surrogate: string | undefined) => (surrogate ? "\ufffd" : escape));
}

/** Decodes `text`. An integer that a `number` cannot hold exactly becomes a `bigint`. */
export function decodeJson(text: string): unknown {
  // A reviver makes parsing several times slower.
  return LONG_DIGIT_RUN.test(text) && LONG_INTEGER.test(text) ? exactJson.parse(text, reviveInteger) : JSON.parse(text);
}

/** Unlike `structuredClone`, creates the objects in the caller's realm, where Jest's strict comparisons expect them. */
export function copyJson<Value>(value: Value, field = "value"): Value {
  return decodeJson(encodeJson(value, field)) as Value;
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function reviveInteger(_key: string, value: unknown, { source = "" }: { source?: string }): unknown {
  return typeof value === "number" && !Number.isSafeInteger(value) && INTEGER.test(source) ? BigInt(source) : value;
}

/** `value` is the result of `toJSON` if the member has that method, so the member itself is read from `this`. */
function replaceValue(this: Record<string, unknown>, key: string, value: unknown): unknown {
  if (typeof value === "bigint") return exactJson.rawJSON(value.toString());
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw new TypeError(`JSON cannot represent ${value}`);
    // The exponent keeps a large `number` from being decoded as a `bigint`.
    if (Math.abs(value) > Number.MAX_SAFE_INTEGER) return exactJson.rawJSON(value.toExponential());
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
