/** Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them. */

import { scope } from "./scope.js";
import { invalid } from "./validate.js";

/** Returns the ID of the current handler's job, or else of the job whose command runs this process. */
export function runningJobId(): number | undefined {
  const id = knownJobId();
  if (id !== undefined) return id;

  if (process.env.RAFTQ_SCHEDULED_AT) {
    const problem = "RAFTQ_SCHEDULED_AT is set without it, so the jobs would belong to no run";
    throw invalid("RAFTQ_JOB_ID", `${problem}; pass the ID of the running job, or use \`raftq schedule backfill\``);
  }
  return undefined;
}

/** Like `runningJobId`, for a read. In a run of a schedule, a group's name means that run's batch. */
export function knownJobId(): number | undefined {
  const id = scope.getStore()?.jobId?.() ?? Number(process.env.RAFTQ_JOB_ID);
  return Number.isSafeInteger(id) && id > 0 ? id : undefined;
}
