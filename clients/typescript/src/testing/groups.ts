/** The state of a group in the in-memory cluster. */

import type { WireGroup } from "../wire.js";
import { awaitsRetry, isActive, isFinal, isWaiting, type StoredJob } from "./job.js";

export function toWireGroup(name: string, members: StoredJob[]): WireGroup {
  const counts = countMembers(members);
  const progress = (counts.succeeded + counts.failed + counts.canceled) / members.length;
  const times = { eta_ms: null, started_at: null, last_finished_at: null };
  return {
    name,
    total: members.length,
    counts,
    progress,
    ...times,
    outcome: outcomeOf(members),
    settled: isSettled(members),
  };
}

export function countMembers(members: StoredJob[]): WireGroup["counts"] {
  const count = (predicate: (job: StoredJob) => boolean): number => members.filter(predicate).length;
  return {
    waiting: count(isWaiting),
    running: count(isActive),
    succeeded: count((job) => job.status === "success"),
    failed: count((job) => job.status === "error" || awaitsRetry(job)),
    on_hold: count((job) => job.status === "buried" && job.onHold),
    canceled: count((job) => job.status === "canceled"),
  };
}

export function isGroupDependencyMet({ members, outcomes }: StoredJob["awaitedGroups"][number]): boolean {
  const outcome = outcomeOf(members);
  return outcomes.length === 0 ? members.every(isFinal) : outcome !== null && outcomes.includes(outcome);
}

function isSettled(members: StoredJob[]): boolean {
  return !members.some((job) => isActive(job) || job.status === "queued" || job.status === "delayed");
}

function outcomeOf(members: StoredJob[]): WireGroup["outcome"] {
  const { failed, canceled } = countMembers(members);
  if (failed > 0 && isSettled(members)) return "error";
  if (!members.every(isFinal)) return null;
  return canceled > 0 ? "canceled" : "success";
}
