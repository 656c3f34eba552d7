/** Prepares the job as which a workflow continues. */

import { JobDefinition, type JobRequest } from "../definition.js";
import type { Grant } from "../wire.js";
import { listSteps } from "./errors.js";
import type { StepHistory } from "./history.js";
import type { WorkflowHost } from "./host.js";
import type { StepAction } from "./action.js";
import type { ReceiptTracker } from "./receipts.js";
import type { PendingStep } from "./scheduler.js";

/** Returns why the handler cannot continue as a new job. `outer` is the step whose code is the caller. */
export function findObstacle(outer: StepAction | undefined, receipts: ReceiptTracker): string | undefined {
  if (outer) return `move the call out of the step "${outer.name}"`;
  if (receipts.skippedSignals.size === 0) return undefined;

  // The handler's state lacks these signals, and the new job would never receive them.
  const steps = listSteps([...receipts.skippedSignals]);
  return `the handler has not reached the steps ${steps}, which have received signals; deploy code that calls them, and retry the job`;
}

/** Omits the definition's defaults, which must not replace what the job's submitter has chosen. */
export function withoutDefaults(request: JobRequest, { job, op }: Grant): JobRequest {
  const definition: unknown = request?.definition;
  if (!(definition instanceof JobDefinition)) return request;

  const { kind, defaults, schema } = request.definition;
  const { groups, delayMs, runAt, expireMs } = defaults;
  // Stated limits replace the inherited ones, so they must include the definition's.
  const limits = request.options.limits && defaults.limits;
  const applicableDefaults = kind === op.kind ? { groups, delayMs, runAt, expireMs, limits } : defaults;
  // What middleware adds to the metadata would otherwise replace the submitter's.
  const meta = { ...defaults.meta, ...job.meta };
  return { ...request, definition: new JobDefinition(kind, { ...applicableDefaults, meta }, schema) };
}

export function warnOfOpenChildren(
  host: WorkflowHost,
  history: StepHistory,
  pending: Iterable<PendingStep>,
  compensations: ReadonlySet<string>,
): void {
  const names = [...pending].filter((step) => step.childCount > 0).map((step) => step.name);
  const unsent = names.filter((name) => !history.steps.has(name));
  const stopped = [...names.filter((name) => history.steps.get(name)?.isOpen && !compensations.has(name)), ...unsent];

  if (stopped.length > 0) {
    host.warn(`job ${host.grant.job.id} continues, which cancels the unfinished children of ${listSteps(stopped)}`);
  }
  // The cluster names only the children that it knows.
  if (unsent.length > 0) host.log(`continuing as a new job drops the children of the steps ${listSteps(unsent)}`);
}
