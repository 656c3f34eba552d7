/** Checks the arguments of steps, and encodes steps for lease calls. */

import { isError, RaftqError } from "../errors.js";
import { checkStorable, encodeJson } from "../json.js";
import { checkOptionNames, checkRange, invalid } from "../validate.js";
import type { StepType } from "../wire.js";
import type { StepOptions, WaitForOptions, WaitOptions } from "../worker/handler.js";
import { checkDelay, failureFieldsOf, reasonOf } from "../worker/outcomes.js";
import { summarizeError, truncate, typeOf } from "../worker/text.js";
import type { PendingStep } from "./scheduler.js";

const MAX_NAME_BYTES = 200;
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
  /** The signal for which the step opens a wait. */
  signal?: string;
  /** What the code of a failed step threw. */
  thrown?: unknown;
}

type StepIdentity = Pick<PendingStep, "name" | "type" | "childCount">;

/** What the cluster stores about a failed step. */
interface StepFailure {
  error: string;
  error_type?: string | undefined;
  reason?: string;
  data?: unknown;
}

/** The cluster would reject an invalid name only after the step has run. */
export function checkName(field: string, name: string): void {
  if (typeof name !== "string" || name === "" || Buffer.byteLength(name) > MAX_NAME_BYTES || UNPRINTABLE.test(name)) {
    throw invalid(field, `expected 1 to ${MAX_NAME_BYTES} bytes of printable text`);
  }
}

export function checkStepOptions(options: StepOptions): void {
  checkOptionNames(options, ["timeLimitMs", "retries", "compensation"]);
  const { timeLimitMs, retries } = options;
  if (timeLimitMs !== undefined) checkRange("timeLimitMs", timeLimitMs, 1, Infinity);
  if (retries !== undefined && !Number.isInteger(checkRange("retries", retries, 0, MAX_RETRIES))) {
    throw invalid("retries", `expected an integer, but got ${retries}`);
  }
}

export function checkCompensation(type: StepType, options: WaitOptions): void {
  if (type === "children" || type === "sleep") checkOptionNames(options, ["compensation"]);
  const { compensation = false } = options;
  if (typeof compensation !== "boolean") throw invalid("compensation", "expected true or false");
}

export function encodeSuccess(name: string, result: unknown, wallMs: number): EncodedStep {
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

export function encodeFailure(step: StepIdentity, failure: StepFailure, wallMs?: number): EncodedStep {
  return encodeOutcome(step, failure, wallMs);
}

export function encodeAbandonment(step: StepIdentity, wallMs: number | undefined): EncodedStep {
  return { ...encodeOutcome(step, { abandoned: true }, wallMs), isAbandonment: true };
}

export function encodeChildren(name: string, specs: string[]): EncodedStep {
  const json = `{"name":${JSON.stringify(name)},"type":"children","jobs":[${specs.join(",")}]}`;
  return { name, json, childCount: specs.length, hasOutcome: false };
}

export function encodeSleep(name: string, ms: number): EncodedStep {
  const sleepMs = checkDelay(ms, "ms");
  return {
    name,
    json: JSON.stringify({ name, type: "sleep", ms: sleepMs }),
    childCount: 0,
    hasOutcome: false,
    sleepMs,
  };
}

export function encodeSignalWait(name: string, options: WaitForOptions): EncodedStep {
  checkOptionNames(options, ["timeoutMs", "signalName", "compensation"]);
  const { timeoutMs = Infinity, signalName = name } = options;
  checkName("signalName", signalName);
  const timeout = timeoutMs === Infinity ? undefined : checkDelay(timeoutMs, "timeoutMs");
  const json = JSON.stringify({ name, type: "signal", signal: signalName, timeout_ms: timeout });
  return { name, json, childCount: 0, hasOutcome: false, signal: signalName };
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

function encodeOutcome(
  { name, type, childCount }: StepIdentity,
  fields: object,
  wallMs: number | undefined,
): EncodedStep {
  const children = type === "children" ? childCount : undefined;
  const step = { name, type, children, wall_ms: wallMs === undefined ? undefined : Math.round(wallMs), ...fields };
  return { name, json: encodeJson(step, "step"), childCount: 0, hasOutcome: true };
}
