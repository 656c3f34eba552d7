/** Declares an application's schedules, limits and queue settings as a set. */

import type { Api } from "./api.js";
import type { JobRequest } from "./definition.js";
import { encodeJson } from "./json.js";
import { encodeSchedule, SCHEDULE_SETTING_NAMES, type ScheduleSettings } from "./schedules.js";
import type { Submitter } from "./submit/submitter.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames, invalid } from "./validate.js";

/** Everything that an application declares, by name. */
export interface Declarations {
  schedules?: Readonly<Record<string, ScheduleSettings & { job: JobRequest }>> | undefined;
  /** A concurrency such as `4`, a rate such as `"50/s"`, or a list with one of each. */
  limits?: Readonly<Record<string, number | string | readonly (number | string)[]>> | undefined;
  /** Requires the role `admin`. A deploy changes only the given settings, and never prunes them. */
  queues?: Readonly<Record<string, QueueSettings>> | undefined;
}

/** `null` restores a default. */
export interface QueueSettings {
  /** Whether the queue's tenants take turns. */
  fair?: boolean | undefined;
  /** How long after finishing a job is deleted. */
  deleteAfterMs?: number | "never" | null | undefined;
  /** How long a failed job waits for a retry before it finishes. */
  finishFailedAfterMs?: number | null | undefined;
  /** How many failed jobs can wait for a retry. */
  failedJobsMax?: number | null | undefined;
}

export interface DeployOptions extends CallOptions {
  /** Removes what the application declared before, but no longer does. */
  prune?: boolean | undefined;
  /** Prunes even if the deploy declares no schedule and no limit. */
  force?: boolean | undefined;
  /** Returns the changes without making them. */
  dryRun?: boolean | undefined;
}

export interface DeployChange {
  type: "schedule" | "limit" | "queue";
  name: string;
  /** `obsolete` marks what `prune` would remove. */
  action: "create" | "update" | "unchanged" | "remove" | "obsolete";
}

export async function deploy(
  { api, submitter }: { api: Api; submitter: Submitter },
  application: string,
  declarations: Declarations,
  options: DeployOptions,
): Promise<DeployChange[]> {
  if (typeof application !== "string" || application === "")
    throw invalid("application", 'expected a name such as "shop"');
  checkOptionNames(declarations, ["schedules", "limits", "queues"]);
  checkOptionNames(options, ["prune", "force", "dryRun", "signal"]);
  const schedules: string[] = [];
  for (const [name, { job, ...settings }] of Object.entries(declarations.schedules ?? {})) {
    checkOptionNames(settings, SCHEDULE_SETTING_NAMES);
    if (!job) throw invalid("job", `the schedule "${name}" has no job; set job to definition.with(payload)`);
    const spec = await submitter.prepareSchedule(job, (encoded) => Promise.resolve(encoded));
    schedules.push(`${JSON.stringify(name)}:${encodeSchedule(settings, spec)}`);
  }

  const limits = declarations.limits ?? {};
  const queues = encodeQueues(declarations.queues ?? {});
  const send = async (dryRun: boolean | undefined): Promise<DeployChange[]> => {
    const fields = { limits, queues, prune: options.prune, dry_run: dryRun };
    const body = `${encodeJson(fields, "declarations").slice(0, -1)},"schedules":{${schedules.join(",")}}}`;
    const call = new Call("PUT", `/v1/applications/${encodeURIComponent(application)}`, { body });
    return (await api.send<{ changes: DeployChange[] }>(call, options.signal)).changes;
  };

  // Declarations that were never loaded look exactly like declarations that were deleted.
  const isSuspect = options.prune && !options.force && schedules.length + Object.keys(limits).length === 0;
  if (isSuspect && (await send(true)).some(({ action }) => action === "remove")) {
    throw invalid("prune", "the deploy declares no schedule and no limit; to remove all of them, set force");
  }
  return send(options.dryRun);
}

function encodeQueues(queues: Readonly<Record<string, QueueSettings>>): object | undefined {
  const entries = Object.entries(queues).map(([name, settings]) => {
    checkOptionNames(settings, ["fair", "deleteAfterMs", "finishFailedAfterMs", "failedJobsMax"]);
    const fields = {
      fair: settings.fair,
      delete_after_ms: settings.deleteAfterMs,
      finish_failed_after_ms: settings.finishFailedAfterMs,
      failed_jobs_max: settings.failedJobsMax,
    };
    return [name, fields] as const;
  });
  return entries.length > 0 ? Object.fromEntries(entries) : undefined;
}
