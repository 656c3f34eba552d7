import type { WireError } from "../wire.js";
import type { Outcome } from "../worker/protocol.js";
import { truncate } from "../worker/text.js";

const TEMPORARY_CODES = ["queue_full", "busy"];
const PERMANENT_CODES = ["invalid", "too_large", "conflict", "forbidden"];

/** Returns how an attempt ends after the cluster has rejected its steps, or `undefined` for any other error. */
export function outcomeOfRejectedSteps({ code, message }: WireError): Outcome | undefined {
  if (code === "canceling") return { type: "release", cause: "interrupted" };
  const retryable = TEMPORARY_CODES.includes(code);
  if (!retryable && !PERMANENT_CODES.includes(code)) return undefined;
  return { type: "failure", reason: "error", error: truncate(`cannot record the steps: ${message}`), retryable };
}
