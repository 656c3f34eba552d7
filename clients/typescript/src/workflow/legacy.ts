/** Workflows on a cluster without the capability `step_outcomes`, which the test mode is too. */

import type { WireStep } from "../wire.js";
import type { EncodedStep } from "./encode.js";
import { StoredStep } from "./history.js";
import type { WorkflowHost } from "./host.js";

export function needsStepOutcomes(feature: string): Error {
  return new Error(`${feature} needs raftq 0.13.0 (feature level 13); upgrade all nodes, and test with startNode`);
}

/**
 * Returns the `run` steps of a committed call, which such a cluster does not send back. They have no order, and therefore
 * follow all replayed outcomes. A wait that the call has opened ends only in a later run.
 */
export function commitWithoutVersions(steps: EncodedStep[]): StoredStep[] {
  return steps.flatMap((step) => {
    const { name, json, hasOutcome, resultJson } = step;
    if (!hasOutcome) return [];
    if (resultJson) return [new StoredStep({ name, type: "run", status: "success" }, [], step)];
    return [new StoredStep({ ...(JSON.parse(json) as WireStep), status: "error" }, [], step)];
  });
}

/** Throws if the cluster cannot run the handler's steps. */
export function checkSupport({ supportsSteps, compensatesOnCancel, grant }: WorkflowHost): void {
  if (!supportsSteps) {
    throw new Error("the cluster does not support steps; upgrade all nodes, which raises the feature level to 12");
  }
  if (compensatesOnCancel && !grant.job.step_outcomes) throw needsStepOutcomes("compensateOnCancel");
}
