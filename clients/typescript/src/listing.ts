/** Lists and counts jobs. */

import type { Api } from "./api.js";
import { JOB_INFO_FIELDS, type JobInfo, toJobInfo } from "./job.js";
import { withQuery } from "./request.js";
import { knownJobId } from "./running-job.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames, invalid } from "./validate.js";
import type { JobState, JobStatus, WireJob } from "./wire.js";

const SELECTION_NAMES = ["state", "status", "queue", "group", "name", "unique", "filter", "archived", "signal"];
const PAGE_JOBS = 200;

/** Selects the jobs that match all of the given fields. */
export interface JobSelection extends CallOptions {
  state?: JobState | readonly JobState[] | undefined;
  /** Prefer `state`, because `failed` here includes jobs on hold. */
  status?: JobStatus | "failed" | readonly (JobStatus | "failed")[] | undefined;
  queue?: string | undefined;
  /** Omits the group's jobs that were replaced or pruned. */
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

interface Page<Item> {
  jobs: Item[];
  next: string | null;
}

export async function* listJobs(api: Api, options: ListOptions): AsyncGenerator<JobInfo, void> {
  for await (const page of listPages<WireJob>(api, options, JOB_INFO_FIELDS)) yield* page.map(toJobInfo);
}

export function listPages<Item>(api: Api, options: ListOptions, fields: string): AsyncGenerator<Item[], void> {
  checkOptionNames(options, [...SELECTION_NAMES, "order"]);
  const { order = "oldest", ...selection } = options;
  if (order !== "oldest" && order !== "newest") throw invalid("order", "expected oldest or newest");
  const format = { limit: PAGE_JOBS, order: order === "oldest" ? "id" : order, fields };
  return readPages((after) => readPage<Item>(api, selection, { ...format, after }));
}

export async function countJobs(api: Api, selection: JobSelection): Promise<number> {
  checkOptionNames(selection, SELECTION_NAMES);
  let count = 0;
  // The node returns one example for each set of similar jobs, together with the size of the set.
  const pages = readPages((after) =>
    readPage<{ similar: number }>(api, selection, { fields: "id", similar: 1, after }),
  );
  for await (const page of pages) {
    for (const { similar } of page) count += similar;
  }
  return count;
}

async function* readPages<Item>(read: (after?: string) => Promise<Page<Item>>): AsyncGenerator<Item[], void> {
  let after: string | undefined;
  // A page can be empty even though more jobs follow.
  do {
    const page = await read(after);
    yield page.jobs;
    after = page.next ?? undefined;
  } while (after !== undefined);
}

function readPage<Item>(
  api: Api,
  { signal, state, status, ...selection }: JobSelection,
  format: Record<string, string | number | undefined>,
): Promise<Page<Item>> {
  const members = selection.group === undefined ? undefined : "current";
  const lists = { state: joinList("state", state), status: joinList("status", status) };
  const query = { ...selection, ...format, ...lists, members };
  return api.send(new Call("GET", withQuery("/v1/jobs", query), { parentJob: knownJobId() }), signal);
}

function joinList(name: string, values: string | readonly string[] | undefined): string | undefined {
  if (values?.length === 0) throw invalid(name, `expected at least one ${name}`);
  return typeof values === "object" ? values.join(",") : values;
}
