/** Checks the arguments of steps, and encodes steps for lease calls. */

import { RaftqError } from "../errors.js";
import { encodeJson } from "../json.js";
import { checkOptionNames, invalid } from "../validate.js";
import type { WaitForOptions } from "../worker/handler.js";
import { checkDelay } from "../worker/outcomes.js";

const MAX_NAME_BYTES = 200;
const UNPRINTABLE = /[\p{Cc}\p{Cs}]/u;
const MAX_RESULT_BYTES = 2 * 1024 * 1024;
const MAX_CALL_BYTES = 4 * 1024 * 1024;
/** The limit on the children of one step, and on the steps and the children of one call. */
export const MAX_CHILDREN = 10_000;

export interface EncodedStep {
  json: string;
  childCount: number;
}

/** The cluster would reject an invalid name only after the step has run. */
export function checkName(field: string, name: string): void {
  if (typeof name !== "string" || name === "" || Buffer.byteLength(name) > MAX_NAME_BYTES || UNPRINTABLE.test(name)) {
    throw invalid(field, `expected 1 to ${MAX_NAME_BYTES} bytes of printable text`);
  }
}

export function encodeResult(result: unknown): string {
  const json = encodeJson(result, "result");
  if (Buffer.byteLength(json) <= MAX_RESULT_BYTES) return json;
  throw new RaftqError("too_large", "its result exceeds 2 MiB; store large data elsewhere");
}

export function encodeRun(name: string, field: "result" | "error", json: string, wallMs: number): EncodedStep {
  const fields = `"name":${JSON.stringify(name)},"type":"run","wall_ms":${Math.round(wallMs)}`;
  return { json: `{${fields},"${field}":${json}}`, childCount: 0 };
}

export function encodeChildren(name: string, specs: string[]): EncodedStep {
  const json = `{"name":${JSON.stringify(name)},"type":"children","jobs":[${specs.join(",")}]}`;
  return { json, childCount: specs.length };
}

export function encodeSleep(name: string, ms: number): EncodedStep {
  return { json: JSON.stringify({ name, type: "sleep", ms: checkDelay(ms, "ms") }), childCount: 0 };
}

export function encodeSignalWait(name: string, options: WaitForOptions): EncodedStep {
  checkOptionNames(options, ["timeoutMs", "signalName"]);
  const { timeoutMs = Infinity, signalName = name } = options;
  checkName("signalName", signalName);
  const timeout = timeoutMs === Infinity ? undefined : checkDelay(timeoutMs, "timeoutMs");
  return { json: JSON.stringify({ name, type: "signal", signal: signalName, timeout_ms: timeout }), childCount: 0 };
}

/** Removes the steps for one call from the start of `queue`. */
export function takeCall<Step extends EncodedStep>(queue: Step[]): Step[] {
  let [count, bytes, children] = [0, 0, 0];
  for (const { json, childCount } of queue) {
    bytes += Buffer.byteLength(json);
    children += childCount;
    if (count > 0 && (count === MAX_CHILDREN || bytes > MAX_CALL_BYTES || children > MAX_CHILDREN)) break;
    count += 1;
  }
  return queue.splice(0, count);
}

export function joinSteps(steps: EncodedStep[]): string {
  return `[${steps.map((step) => step.json).join(",")}]`;
}
