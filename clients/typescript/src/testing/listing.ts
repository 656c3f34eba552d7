/** Job listings of the in-memory cluster. */

import { RaftqError } from "../errors.js";
import { stateOf, type StoredJob, toWireJob } from "./job.js";

/** Returns all matches in one page. */
export function listStoredJobs(all: Iterable<StoredJob>, query: URLSearchParams): unknown {
  if (query.has("filter")) throw unsupportedError("evaluate a filter");
  // A worker lists its jobs only to find those that an aborted poll claimed, which cannot happen in memory.
  const jobs = query.has("worker") ? [] : [...all].filter((job) => matches(job, query));
  if (query.get("order") === "newest") jobs.reverse();
  return { jobs: query.has("similar") ? [{ similar: jobs.length }] : jobs.map(toWireJob), next: null };
}

/** Returns the requested jobs that match or no longer exist, or `undefined` if there are none. */
export function listJobsById(all: ReadonlyMap<number, StoredJob>, query: URLSearchParams): unknown {
  const jobs = (query.get("ids") ?? "").split(",").flatMap((id): object[] => {
    const job = all.get(Number(id));
    if (!job) return [{ id: Number(id), missing: true }];
    return matches(job, query) ? [toWireJob(job)] : [];
  });
  return jobs.length > 0 ? { jobs, next: null } : undefined;
}

export function unsupportedError(action: string): RaftqError {
  return new RaftqError("unsupported", `cannot ${action} in TestRaftq: use startNode() from raftq/testing`);
}

function matches(job: StoredJob, query: URLSearchParams): boolean {
  const { status, queue, spec } = job;
  const statuses = query.get("status")?.replace("failed", "buried,error").split(",") ?? [status];
  const values = { queue: [queue], group: spec.groups ?? [], name: [spec.name], unique: [spec.unique] };
  return (
    statuses.includes(status) &&
    (query.get("state")?.split(",").includes(stateOf(job)) ?? true) &&
    Object.entries(values).every(([field, own]) => !query.has(field) || own.some((value) => value === query.get(field)))
  );
}
