/** Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them. */

import { scope } from "./scope.js";
import type { Sender } from "./sender.js";
import { invalid } from "./validate.js";

/** Sends a submission in the name of the running job, if there is one. A handler's job does not end before the response. */
export function sendAsRunningJob<T>(send: (parentJob: number | undefined) => Promise<T>): Promise<T> {
  const response = send(runningJobId());
  currentSender()?.track(response);
  return response;
}

/** Returns the job of the current handler, unless it has ended. A pool or a timer can keep the scope of such a job. */
function currentSender(): Sender | undefined {
  const sender = scope.getStore()?.sender;
  return sender?.hasEnded ? undefined : sender;
}

/** Returns the ID of the current handler's job, or else of the job whose command runs this process. */
function runningJobId(): number | undefined {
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
  const id = currentSender()?.id ?? Number(process.env.RAFTQ_JOB_ID);
  return Number.isSafeInteger(id) && id > 0 ? id : undefined;
}
