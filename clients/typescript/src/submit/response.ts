/** Reads the response to a submission. */

import type { SubmitAnswer } from "../schemas.js";
import { resultsOf } from "../transport/call.js";
import type { SubmitResult } from "../wire.js";

/** The cluster has one warning for each queue of its pool, so this stays small. */
const emitted = new Set<string>();

/** Returns the results, and emits the cluster's warnings. */
export function readSubmission(response: unknown, count: number): SubmitResult[] {
  const { warnings = [] } = response as SubmitAnswer;
  for (const warning of warnings) {
    if (!emitted.has(warning)) process.emitWarning(warning, { type: "RaftqWarning", code: "submission" });
    emitted.add(warning);
  }
  return resultsOf(response, count);
}
