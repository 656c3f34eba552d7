/** Removes what earlier tests have left on a shared test node. */

import type { Raftq } from "../client.js";
import { hasCode, RaftqError } from "../errors.js";
import { monotonicNow, setTimeout } from "../timers.js";

const POLL_INTERVAL_MS = 10;
const ALL_JOBS = { archived: true };
const NEW_LIMIT = { max: null, rate: null, delay_ms: 0 };
const NEW_QUEUE = {
  paused: false,
  fair: false,
  delete_after_ms: null,
  finish_failed_after_ms: null,
  failed_jobs_max: null,
};

export async function reset(raftq: Raftq, deadline: number): Promise<void> {
  // Only a node with a test clock accepts this request, so a wrong address can't empty a real cluster.
  await raftq.request("GET", "/v1/test/idle");

  for (const { name } of await raftq.schedules.list()) await raftq.schedules.delete(name);
  await evictWorkers(raftq);
  await deleteJobs(raftq, deadline);

  for (const [collection, body] of Object.entries({ limits: NEW_LIMIT, queues: NEW_QUEUE })) {
    const listing = await raftq.request<Record<string, { name: string }[]>>("GET", `/v1/${collection}`);
    for (const { name } of listing[collection] ?? []) {
      await raftq.request("PUT", `/v1/${collection}/${encodeURIComponent(name)}`, { body });
    }
  }
  await raftq.request("PUT", "/v1/queues/*", { body: { paused: false } });
}

async function evictWorkers(raftq: Raftq): Promise<void> {
  const { workers } = await raftq.request<{ workers: { id: string }[] }>("GET", "/v1/workers");
  for (const { id } of workers) {
    try {
      await raftq.request("POST", `/v1/workers/${encodeURIComponent(id)}/evict`, { body: { force: true } });
    } catch (error) {
      if (!hasCode(error, "not_found")) throw error;
    }
  }
}

/** Repeats, because one request changes only a page of jobs, and a running job takes a moment to stop. */
async function deleteJobs(raftq: Raftq, deadline: number): Promise<void> {
  const applyToAll = (action: object): Promise<{ matched: number }> =>
    raftq.request("POST", "/v1/jobs/bulk", { body: { ...action, select: ALL_JOBS } });
  for (;;) {
    await applyToAll({ do: "cancel", kill: true, force: true });
    if ((await applyToAll({ do: "delete" })).matched === 0) return;
    if (monotonicNow() >= deadline) {
      throw new RaftqError(
        "wait_timeout",
        "cannot delete the jobs of earlier tests: stop their workers, or restart the node",
      );
    }
    await new Promise<void>((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}
