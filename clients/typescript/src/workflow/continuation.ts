/** Prepares the job as which a workflow continues. */

import { JobDefinition, type JobRequest } from "../definition.js";
import type { Grant } from "../wire.js";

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
