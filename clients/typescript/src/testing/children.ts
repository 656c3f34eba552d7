/** Submits the children of steps in the in-memory cluster. */

import { invalid } from "../validate.js";
import { errorFromWire } from "../wire.js";
import { awaitsRetry, isFinal, type Spec, type StoredJob } from "./job.js";
import type { JobStore } from "./store.js";
import type { NewStep, StoredChild } from "./workflow.js";

/** Submits the new children of all steps or none, and retries the children of a step that was sent again. */
export function submitChildren(store: JobStore, parent: StoredJob, steps: NewStep[]): void {
  const places = steps.flatMap((step) =>
    (step.spec.jobs ?? []).flatMap((spec, index) =>
      isReusable(store, step.children[index]) ? [] : [{ step, index, spec: withDefaults(spec, parent) }],
    ),
  );
  const jobs = places.map(({ spec }) => spec);
  const results = store.submitBatch({ jobs, atomic: true }, (job) => {
    if (waitsFor(job, parent)) throw invalid("jobs", "this job would wait for its parent, which would wait for it");
  });
  for (const result of results) if (!result.ok && result.error.code !== "aborted") throw errorFromWire(result.error);

  for (const child of steps.flatMap((step) => step.children)) if (isReusable(store, child)) retry(store, child);
  places.forEach(({ step, index }, position) => {
    const result = results[position];
    if (result?.ok) step.children[index] = { job: store.get(result.id), isOwned: !result.existed };
  });
}

function isReusable(store: JobStore, child: StoredChild | undefined): boolean {
  if (!child) return false;
  return child.outcome?.status === "success" || ((child.isOwned || !child.outcome) && store.jobs.has(child.job.id));
}

function retry(store: JobStore, child: StoredChild): void {
  if (child.outcome?.status === "success") return;
  delete child.outcome;
  const { job, isOwned } = child;
  if (isOwned && job.status !== "success" && (isFinal(job) || awaitsRetry(job))) store.retry(job);
}

function withDefaults(spec: Spec, { spec: { tenant, priority } }: StoredJob): Spec {
  return { on_failure: "error", ...(tenant && { tenant }), ...(priority && { priority }), ...spec };
}

function waitsFor(job: StoredJob, target: StoredJob): boolean {
  const reached = new Set([job]);
  for (const { dependencies, awaitedGroups, workflow } of reached) {
    const awaited = [...dependencies, ...(workflow?.awaitedChildren() ?? [])].map((link) => link.job);
    for (const other of [...awaited, ...awaitedGroups.flatMap(({ members }) => members)]) {
      if (!isFinal(other)) reached.add(other);
    }
  }
  return reached.has(target);
}
