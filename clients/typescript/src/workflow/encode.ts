/** Checks the arguments of steps, and encodes steps for lease calls. */

import { createHash } from "node:crypto";
import { JobDefinition, type JobRequest } from "../definition.js";
import { isError, RaftqError } from "../errors.js";
import { checkStorable, copyJson, encodeJson, isRecord } from "../json.js";
import { type Duration, durationToMs } from "../times.js";
import { checkOptionNames, checkRange, invalid } from "../validate.js";
import type { StepOptions, WaitForOptions } from "../worker/handler.js";
import { checkDelay, failureFieldsOf, reasonOf } from "../worker/outcomes.js";
import { summarizeError, truncate, typeOf } from "../worker/text.js";
import type { StepIdentity } from "./scheduler.js";

const MAX_NAME_BYTES = 200;
/** Leaves room for the names `undo(NAME)` and `changed(NAME)`. */
export const MAX_INNER_NAME_BYTES = 190;
export const RESERVED_NAME = /^(changed|undo)\(.*\)$/;
const OPTION_NAMES = {
  run: ["timeLimitMs", "retries", "undo"],
  children: ["undo"],
  sleep: [],
  signal: ["timeoutMs", "signalName"],
};
const UNPRINTABLE = /[\p{Cc}\p{Cs}]/u;
const MAX_RESULT_BYTES = 2 * 1024 * 1024;
const MAX_DATA_BYTES = 64 * 1024;
const MAX_RETRIES = 2 ** 32 - 1;
const MAX_CALL_BYTES = 4 * 1024 * 1024;
/** The limit on the children of one step, and on the steps and the children of one call. */
export const MAX_CHILDREN = 10_000;

export interface EncodedStep {
  name: string;
  json: string;
  /** The number of jobs that the step submits. */
  childCount: number;
  /** False for a wait that the call opens. */
  hasOutcome: boolean;
  isAbandonment?: boolean;
  resultJson?: string;
  sleepMs?: number;
  /** Whether the call has to declare an undo for the step's children. */
  hasUndo?: boolean;
  /** What the code of a failed step threw. */
  thrown?: unknown;
}

/** What the cluster stores about a failed step. */
interface StepFailure {
  error: string;
  error_type?: string | undefined;
  reason?: string;
  data?: unknown;
}

/** The cluster would reject an invalid name only after the step has run. */
export function checkName(field: string, name: string, maxBytes = MAX_NAME_BYTES): void {
  if (typeof name !== "string" || name === "" || Buffer.byteLength(name) > maxBytes || UNPRINTABLE.test(name)) {
    throw invalid(field, `expected 1 to ${maxBytes} bytes of printable text`);
  }
}

export function checkCall({ name, type }: StepIdentity, options: StepOptions<never>): void {
  checkOptionNames(options, OPTION_NAMES[type]);

  const { timeLimitMs, retries, undo } = options;
  checkName("name", name, undo ? MAX_INNER_NAME_BYTES : MAX_NAME_BYTES);
  if (undo !== undefined && typeof undo !== "function") throw invalid("undo", "expected a function");
  if (timeLimitMs !== undefined) checkRange("timeLimitMs", timeLimitMs, 1, Infinity);
  if (retries !== undefined && !Number.isInteger(checkRange("retries", retries, 0, MAX_RETRIES))) {
    throw invalid("retries", `expected an integer, but got ${retries}`);
  }
}

export function undoName(step: string): string {
  return `undo(${step})`;
}

/** Identifies the work of a step's children. Invalid requests have no digest, and fail their step when it begins. */
export function digestOf(requests: readonly JobRequest[]): string | undefined {
  try {
    const work = copyJson(requests.map(({ definition, payload }) => [[definition.kind, payload]]));
    return createHash("sha256").update(encodeSorted(work)).digest("hex").slice(0, 32);
  } catch {
    return undefined;
  }
}

/** A replacer cannot sort keys, because an object always lists its integer keys first. */
function encodeSorted(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(encodeSorted).join()}]`;
  if (!isRecord(value)) return encodeJson(value, "payload");
  const keys = Object.keys(value).sort();
  return `{${keys.map((key) => `${JSON.stringify(key)}:${encodeSorted(value[key])}`).join()}}`;
}

/** Whether code has returned the description of a job, alone or in an array, instead of submitting it. */
export function hasRequest(returned: unknown): boolean {
  return Array.isArray(returned) ? returned.some(isRequest) : isRequest(returned);
}

function isRequest(value: unknown): boolean {
  const definition = (value as Partial<JobRequest> | undefined)?.definition;
  return definition !== undefined && definition instanceof JobDefinition;
}

export function encodeSuccess(name: string, result: unknown, wallMs: number): EncodedStep {
  if (hasRequest(result)) throw invalid("result", "a request runs nothing; pass it to job.child or job.all");
  const resultJson = encodeJson(result, "result");
  if (Buffer.byteLength(resultJson) > MAX_RESULT_BYTES) {
    throw new RaftqError("too_large", "its result exceeds 2 MiB; store large data elsewhere");
  }
  checkStorable(resultJson, "result");

  const json = `{"name":${JSON.stringify(name)},"type":"run","wall_ms":${Math.round(wallMs)},"result":${resultJson}}`;
  return { name, json, childCount: 0, hasOutcome: true, resultJson };
}

/** Other properties of an error are omitted, because the errors of HTTP libraries contain credentials. */
export function failureOf(thrown: unknown): StepFailure {
  const code = isError(thrown) ? (thrown as { code?: unknown }).code : undefined;
  const codeData = typeof code === "string" || Number.isFinite(code) ? { code } : undefined;
  const data = failureFieldsOf(thrown).data ?? codeData;
  if (Buffer.byteLength(encodeJson(data, "data")) > MAX_DATA_BYTES) {
    throw new RaftqError("too_large", "the data of its error exceeds 64 KiB; store large data elsewhere");
  }
  const type = isError(thrown) ? truncate(typeOf(thrown), MAX_NAME_BYTES) : undefined;
  return { error: summarizeError(thrown), error_type: type, reason: reasonOf(thrown), data };
}

export function encodeChildren({ name, digest }: StepIdentity, specs: string[], hasUndo: boolean): EncodedStep {
  const json = `${JSON.stringify({ name, type: "children", digest }).slice(0, -1)},"jobs":[${specs.join(",")}]}`;
  return { name, json, childCount: specs.length, hasOutcome: false, hasUndo };
}

export function encodeSleep(name: string, ms: Duration): EncodedStep {
  const sleepMs = checkDelay(durationToMs("ms", ms), "ms");
  const json = JSON.stringify({ name, type: "sleep", ms: sleepMs });
  return { name, json, childCount: 0, hasOutcome: false, sleepMs };
}

export function encodeSignalWait(name: string, options: WaitForOptions): EncodedStep {
  const { timeoutMs = Infinity, signalName = name } = options;
  checkName("signalName", signalName);
  const timeout = timeoutMs === Infinity ? undefined : checkDelay(timeoutMs, "timeoutMs");
  const json = JSON.stringify({ name, type: "signal", signal: signalName, timeout_ms: timeout });
  return { name, json, childCount: 0, hasOutcome: false };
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

export function encodeOutcome({ name, type, childCount }: StepIdentity, fields: object, wallMs?: number): EncodedStep {
  const children = type === "children" ? childCount : undefined;
  const step = { name, type, children, wall_ms: wallMs === undefined ? undefined : Math.round(wallMs), ...fields };
  return { name, json: encodeJson(step, "step"), childCount: 0, hasOutcome: true };
}
