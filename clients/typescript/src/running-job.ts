/** Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them. */

import { AsyncLocalStorage } from "node:async_hooks";

export const runningJob = new AsyncLocalStorage<number>();

/** Returns the ID of the current handler's job, or else of the job whose command runs this process. */
export function runningJobId(): number | undefined {
  const id = runningJob.getStore() ?? Number(process.env.RAFTQ_JOB_ID);
  return Number.isSafeInteger(id) && id > 0 ? id : undefined;
}
