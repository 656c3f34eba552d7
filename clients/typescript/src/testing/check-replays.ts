/** Compares a worker's handlers with the histories of a cluster's unfinished workflows. */

import { hasCode, RaftqError } from "../errors.js";
import { type JobSelection, listPages } from "../listing.js";
import type { Job, StepPage, WorkflowSummary } from "../schemas.js";
import { Call } from "../transport/call.js";
import type { Grant, WireStepPage } from "../wire.js";
import { Attempt, type AttemptSession } from "../worker/attempt.js";
import type { SessionSettings } from "../worker/session.js";
import { Slots } from "../worker/slots.js";
import type { Worker } from "../worker/worker.js";
import { HistoryCache } from "../workflow/history.js";

type History = WireStepPage & Pick<StepPage, "scheduled_at">;

const FIELDS = "id,queue,name,meta,tenant,checkpoint,retries,ops";
const UNFINISHED = ["waiting", "scheduled", "retrying", "running", "on_hold"] as const;

/**
 * Replays the unfinished workflows with the handlers of `worker`, and returns their number. Throws the code `diverged`
 * if any of them has no handler, or could not continue or undo its steps. No step runs, and the client sends no write.
 */
export async function checkReplays(worker: Worker, selection: JobSelection = {}): Promise<number> {
  const { settings } = worker;
  const filter = `step_count > 0${selection.filter ? ` and (${selection.filter})` : ""}`;
  const options = { state: UNFINISHED, ...selection, filter };
  const results = [];
  for await (const page of listPages<Required<Job>>(settings.client.api, options, FIELDS)) {
    results.push(...(await Promise.all(page.map((job) => replay(job, settings)))).flat());
  }

  const jobs = results.filter(({ problem }) => problem !== undefined);
  if (jobs.length === 0) return results.length;
  const lines = jobs.map(({ id, problem }) => `\njob ${id}: ${problem}`).join("");
  throw new RaftqError("diverged", `cannot replay ${jobs.length} of ${results.length} workflows:${lines}`, {
    details: { jobs },
  });
}

/** Returns the ID and the problem of a workflow, unless the job has finished or is gone. */
async function replay(job: Required<Job>, settings: SessionSettings): Promise<{ id: number; problem?: string }[]> {
  const op = job.ops.find(({ status }) => status !== "success");
  if (!op) return [];

  const { id } = job;
  const registration = settings.registrations.get(op.kind);
  if (!registration) {
    const hint = "restore the handler, or leave other workers' jobs out with `queue` or `filter`";
    return [{ id, problem: `no handler serves the kind ${op.kind}; ${hint}` }];
  }

  const read = <Response>(route: string): Promise<Response> =>
    settings.client.api.send(new Call("GET", `/v1/jobs/${id}/${route}`));
  const [summary, steps] = await Promise.all([read<WorkflowSummary>("steps/summary"), read<History>("history")]).catch(
    (error: unknown) => (hasCode(error, "not_found", "finished") ? [] : Promise.reject(error as Error)),
  );
  if (!summary || !steps) return [];

  const replay = { started: summary.running?.map(({ name }) => name) ?? [], undoing: summary.undoing === true };
  const fields = { ...job, failures: 0, scheduled_at: steps.scheduled_at, steps } as Grant["job"];
  const grant = { job: fields, op, lease: 0, lease_ms: 0, replay };
  const session: AttemptSession = {
    isCheck: true,
    settings,
    histories: new HistoryCache(0),
    slots: new Slots(1, () => undefined),
    patientJobs: new Map(),
    isStopping: false,
    contendedQueues: undefined,
    send: () => undefined,
    receivePending: () => undefined,
  };

  const outcome = await new Attempt({ slot: 0, grant, attempt: op.attempts }, session).execute(
    registration,
    settings.middleware,
  );
  if (outcome.type === "failure") return [{ id, problem: outcome.summary ?? outcome.error }];
  if (outcome.type === "suspension" && outcome.diverged) return [{ id, problem: outcome.diverged.message }];
  return outcome.type === "success" ? [{ id }] : [];
}
