/** Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them. */

import { scope } from "./scope.js";

/** Returns the ID of the current handler's job, or else of the job whose command runs this process. */
export function runningJobId(): number | undefined {
  const id = scope.getStore()?.jobId ?? Number(process.env.RAFTQ_JOB_ID);
  return Number.isSafeInteger(id) && id > 0 ? id : undefined;
}
