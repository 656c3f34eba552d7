/** Reads the response to a submission. */

import type { SubmitAnswer } from "../schemas.js";
import { monotonicNow } from "../timers.js";
import { resultsOf } from "../transport/call.js";
import type { SubmitResult } from "../wire.js";

/** A burst of duplicates shares one warning. */
const HOLDER_WARNING_PERIOD_MS = 10_000;
const MAX_REMEMBERED_HOLDERS = 10_000;

/** The cluster has one warning for each queue of its pool, so this stays small. */
const emitted = new Set<string>();
/** The time until which each failed job causes no further warning. */
const mutedHolders = new Map<number, number>();

/** Returns the results, and emits the cluster's warnings. */
export function readSubmission(response: unknown, count: number): SubmitResult[] {
  const { warnings = [], failed_holders: failedHolders = [] } = response as SubmitAnswer;
  for (const warning of warnings) {
    if (!emitted.has(warning)) process.emitWarning(warning, { type: "RaftqWarning", code: "submission" });
    emitted.add(warning);
  }
  for (const id of failedHolders) warnOfFailedHolder(id);
  return resultsOf(response, count);
}

/** A failed job has absorbed a submission, so nothing runs until someone retries that job. */
function warnOfFailedHolder(id: number): void {
  if (monotonicNow() < (mutedHolders.get(id) ?? 0)) return;
  if (mutedHolders.size >= MAX_REMEMBERED_HOLDERS) mutedHolders.clear();
  mutedHolders.set(id, monotonicNow() + HOLDER_WARNING_PERIOD_MS);

  const problem = `no job was submitted: job ${id} has failed and still holds the unique key`;
  const hint = `run \`raftq retry ${id}\`, or choose another onConflict policy`;
  process.emitWarning(`${problem}; ${hint}`, { type: "RaftqWarning", code: "failed_duplicate" });
}
