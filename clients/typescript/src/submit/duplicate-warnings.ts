/** Warns when a failed job absorbs a submission, because nothing runs until someone retries that job. */

import type { Api } from "../api.js";
import type { Suspension } from "../schemas.js";
import { monotonicNow } from "../timers.js";
import { Call } from "../transport/call.js";

/** A burst of duplicates shares one read. */
const RECHECK_MS = 10_000;
const TIMEOUT_MS = 2_000;
const MAX_REMEMBERED = 10_000;

/** The response to a submission lacks the state of the existing job, so a duplicate costs one read. */
export class DuplicateWarnings {
  readonly #nextChecks = new Map<number, number>();

  constructor(private readonly api: Api) {}

  async check(id: number): Promise<void> {
    if (this.api.transport.isInMemory || monotonicNow() < (this.#nextChecks.get(id) ?? 0)) return;
    if (this.#nextChecks.size >= MAX_REMEMBERED) this.#nextChecks.clear();
    this.#nextChecks.set(id, monotonicNow() + RECHECK_MS);

    if (!(await this.#hasFailed(id))) return;
    const problem = `no job was submitted: job ${id} has failed and still holds the unique key`;
    const hint = `run \`raftq retry ${id}\`, or choose another onConflict policy`;
    process.emitWarning(`${problem}; ${hint}`, { type: "RaftqWarning", code: "failed_duplicate" });
  }

  async #hasFailed(id: number): Promise<boolean> {
    const call = new Call("GET", `/v1/jobs?ids=${id}&fields=id,suspended`);
    try {
      const page = await this.api.send<{ jobs: { suspended?: Suspension }[] }>(call, AbortSignal.timeout(TIMEOUT_MS));
      return page.jobs[0]?.suspended === "failed";
    } catch {
      // The submission has succeeded, so this read must not fail it.
      return false;
    }
  }
}
