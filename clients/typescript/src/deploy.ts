/** Declares an application's schedules and limits as a set. */

import type { Api } from "./api.js";
import type { JobRequest } from "./definition.js";
import { onNewRoute } from "./errors.js";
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
}

export interface DeployOptions extends CallOptions {
  /** Removes what the application declared before, but no longer does. */
  prune?: boolean | undefined;
  /** Returns the changes without making them. */
  dryRun?: boolean | undefined;
}

export interface DeployChange {
  type: "schedule" | "limit";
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
  checkOptionNames(declarations, ["schedules", "limits"]);
  checkOptionNames(options, ["prune", "dryRun", "signal"]);
  const schedules: string[] = [];
  for (const [name, { job, ...settings }] of Object.entries(declarations.schedules ?? {})) {
    checkOptionNames(settings, SCHEDULE_SETTING_NAMES);
    if (!job) throw invalid("job", `the schedule "${name}" has no job; set job to definition.with(payload)`);
    const spec = await submitter.prepareSchedule(job, (encoded) => Promise.resolve(encoded));
    schedules.push(`${JSON.stringify(name)}:${encodeSchedule(settings, spec)}`);
  }
  const fields = { limits: declarations.limits ?? {}, prune: options.prune, dry_run: options.dryRun };
  const body = `${encodeJson(fields, "limits").slice(0, -1)},"schedules":{${schedules.join(",")}}}`;
  const call = new Call("PUT", `/v1/applications/${encodeURIComponent(application)}`, { body });
  const { changes } = await onNewRoute("deploy", api.send<{ changes: DeployChange[] }>(call, options.signal));
  return changes;
}
