/** Lists and counts jobs. */

import type { Api } from "./api.js";
import { JOB_FIELDS, type JobInfo, toJobInfo } from "./job.js";
import { withQuery } from "./request.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames, invalid } from "./validate.js";
import type { JobStatus, WireJob } from "./wire.js";

const SELECTION_NAMES = ["status", "queue", "group", "name", "unique", "filter", "archived", "signal"];
const PAGE_JOBS = 200;

/** Selects the jobs that match all of the given fields. */
export interface JobSelection extends CallOptions {
  /** `failed` is short for `buried` and `error`. */
  status?: JobStatus | "failed" | readonly (JobStatus | "failed")[] | undefined;
  queue?: string | undefined;
  group?: string | undefined;
  name?: string | undefined;
  unique?: string | undefined;
  /** An expression such as `kind = "mail" and priority < 0`. */
  filter?: string | undefined;
  /** Also selects archived jobs. */
  archived?: boolean | undefined;
}

export interface ListOptions extends JobSelection {
  /** Defaults to `oldest`. */
  order?: "oldest" | "newest" | undefined;
}

export async function* listJobs(api: Api, options: ListOptions): AsyncGenerator<JobInfo, void> {
  checkOptionNames(options, [...SELECTION_NAMES, "order"]);
  const { order = "oldest", ...selection } = options;
  if (order !== "oldest" && order !== "newest") throw invalid("order", "expected oldest or newest");
  const format = { fields: JOB_FIELDS, limit: PAGE_JOBS, order: order === "oldest" ? "id" : order };
  for await (const page of readPages<WireJob>(api, selection, format)) yield* page.map(toJobInfo);
}

export async function countJobs(api: Api, selection: JobSelection): Promise<number> {
  checkOptionNames(selection, SELECTION_NAMES);
  let count = 0;
  // The node returns one example for each set of similar jobs, together with the size of the set.
  for await (const page of readPages<{ similar: number }>(api, selection, { fields: "id", similar: 1 })) {
    for (const { similar } of page) count += similar;
  }
  return count;
}

async function* readPages<Item>(
  api: Api,
  { signal, status, ...selection }: JobSelection,
  format: Record<string, string | number | undefined>,
): AsyncGenerator<Item[], void> {
  if (status?.length === 0) throw invalid("status", "expected at least one status");
  const query = { ...selection, ...format, status: typeof status === "object" ? status.join(",") : status };
  let after: string | undefined;
  // A page can be empty even though more jobs follow.
  do {
    const call = new Call("GET", withQuery("/v1/jobs", { ...query, after }));
    const page = await api.send<{ jobs: Item[]; next: string | null }>(call, signal);
    yield page.jobs;
    after = page.next ?? undefined;
  } while (after !== undefined);
}
