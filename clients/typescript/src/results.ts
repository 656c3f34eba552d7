/** The outcomes of other jobs: of a step's children, a job's dependencies or a group's members. */

import { JobFailedError, RaftqError, USUAL_STATES } from "./errors.js";
import { isRecord } from "./json.js";
import type { JobState, JobStatus, WireResult, WireResultPage } from "./wire.js";

export class JobOutcome<Result = unknown> {
  readonly id: number;
  readonly name: string | null;
  /** The group through which the running job depends on this job. */
  readonly group: string | null;
  /** The job's position in its array or table, or among the children of its step. */
  readonly index: number | null;
  /** The job's row of a table. */
  readonly params: Record<string, unknown> | null;
  /** `deleted` also covers a job that the submitter cannot access. */
  readonly state: JobState | "deleted";
  readonly status: JobStatus | "deleted";
  readonly failReason: string | null;
  readonly error: string | null;
  /** One line with the type and message of the error. */
  readonly summary: string | null;
  private readonly value: unknown;

  /** @internal */
  constructor(record: WireResult) {
    this.id = record.id;
    this.name = record.name ?? null;
    this.group = record.group ?? null;
    this.index = record.index ?? null;
    this.params = (record.params ?? null) as Record<string, unknown> | null;
    this.state = record.state ?? (record.status ? USUAL_STATES[record.status] : "deleted");
    this.status = record.status ?? "deleted";
    this.failReason = record.fail_reason ?? null;
    this.error = record.error ?? null;
    this.summary = record.summary ?? null;
    this.value = record.result ?? null;
  }

  /** Returns the result if the job has succeeded. Otherwise throws `job_failed`, `result_deleted` or `not_final`. */
  result(): Result {
    const { id, state, status, failReason, error, summary } = this;
    if (status === "success") return checkResult(this.value) as Result;
    if (status === "error" || status === "canceled" || status === "buried") {
      throw new JobFailedError({ jobId: id, state: state as JobState, status, reason: failReason, error, summary });
    }
    const details = { id, status };
    if (status === "deleted") throw deletedError(`the result of job ${id}`, details);
    throw new RaftqError("not_final", `cannot read the result of job ${id}: it is ${state}; wait for it`, { details });
  }
}

/** Returns an error for the marker that a Python worker stores instead of a result that it could not encode. */
export function discardedError(result: unknown): RaftqError | undefined {
  if (!isRecord(result) || result.$raftq !== "discarded") return undefined;
  const message = `cannot read the result: the job's Python worker could not encode it: ${String(result.value)}`;
  return new RaftqError("result_discarded", message);
}

/** Returns a job's result, unless it was discarded. */
export function checkResult(result: unknown): unknown {
  const error = discardedError(result);
  if (error) throw error;
  return result;
}

/** Yields the outcomes on all pages, and then throws if members of a group are missing from those pages. */
export async function* readOutcomes<Result>(
  readPage: (after: string | undefined) => Promise<WireResultPage>,
): AsyncGenerator<JobOutcome<Result>, void> {
  let deleted = 0;
  let after: string | undefined;
  do {
    const page = await readPage(after);
    for (const record of page.results) yield new JobOutcome<Result>(record);
    deleted += page.deleted;
    after = page.next ?? undefined;
  } while (after !== undefined);

  if (deleted > 0) throw deletedError(`the results of ${deleted} of the group's jobs`, { deleted });
}

function deletedError(subject: string, details: Record<string, unknown>): RaftqError {
  const message = `cannot read ${subject}: already deleted; keep finished jobs longer, or collect results with job.all()`;
  return new RaftqError("result_deleted", message, { details });
}
