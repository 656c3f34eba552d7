/** The lists of results of the in-memory cluster, each in one page. */

import type { WireResult, WireResultPage } from "../wire.js";
import { awaitsRetry, isFinal, type StoredJob } from "./job.js";
import type { JobStore } from "./store.js";

export function listGroupResults(store: JobStore, name: string): WireResultPage {
  const results = store.members(name).filter((job) => !isCallback(job, name));
  return { results: results.map(toWireResult), deleted: store.deletedMembers.get(name) ?? 0, next: null };
}

export function listInputs(store: JobStore, { dependencies, awaitedGroups }: StoredJob): WireResultPage {
  const jobs = [...new Set(dependencies.map(({ job }) => job))];
  const results = jobs.map((job) => (store.jobs.has(job.id) ? toWireResult(job) : { id: job.id, status: null }));
  let deleted = 0;
  for (const name of new Set(awaitedGroups.map((group) => group.name))) {
    const ended = store.members(name).filter((job) => (isFinal(job) || awaitsRetry(job)) && !isCallback(job, name));
    for (const job of ended) results.push({ ...toWireResult(job), group: name });
    deleted += store.deletedMembers.get(name) ?? 0;
  }
  return { results, deleted, next: null };
}

function isCallback(job: StoredJob, group: string): boolean {
  return job.awaitedGroups.some(({ name }) => name === group);
}

function toWireResult(job: StoredJob): WireResult {
  const record = { id: job.id, name: job.spec.name ?? null, status: job.status };
  if (job.status === "success") return { ...record, result: job.result };
  if (job.status !== "error" && !awaitsRetry(job)) return record;
  return { ...record, fail_reason: job.failReason ?? null, error: job.error?.split("\n").at(-1) ?? null };
}
