/** Reads the response to a submission. */

import { resultsOf } from "../transport/call.js";
import type { SubmitResult } from "../wire.js";

/** The cluster has one warning for each queue of its pool, so this stays small. */
const emitted = new Set<string>();

/** Returns the results, and emits each of the cluster's warnings once. */
export function readSubmission(response: unknown, count: number): SubmitResult[] {
  for (const warning of (response as { warnings?: string[] }).warnings ?? []) {
    if (!emitted.has(warning)) process.emitWarning(warning, { type: "RaftqWarning", code: "submission" });
    emitted.add(warning);
  }
  return resultsOf(response, count);
}
