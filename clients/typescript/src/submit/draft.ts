/** Turns job requests into drafts that middleware can change, and drafts into job specs. */

import { checkUnchanged } from "../capture.js";
import {
  type Dependency,
  JOB_OPTION_NAMES,
  JobDefinition,
  type JobOptions,
  type JobReference,
  type JobRequest,
  mergeLimits,
} from "../definition.js";
import { Job } from "../job.js";
import { encodeJson, isRecord } from "../json.js";
import { instantToMs } from "../times.js";
import { checkOptionNames, checkRange, invalid } from "../validate.js";

/** A job on its way to the cluster, with the definition's defaults applied. */
export interface JobDraft extends Omit<JobOptions, "onFailureJob"> {
  readonly kind: string;
  payload: unknown;
  meta: Record<string, unknown>;
  readonly onFailureJob?: FailureDraft | undefined;
}

interface FailureDraft extends JobDraft {
  /** @internal */
  readonly request: JobRequest;
}

export interface Submission {
  /** `batch` covers `submitAll`, `submitEach`, `submitAllIn` and the children of a step. */
  readonly operation: "submit" | "batch" | "schedule";
  /** The submitted jobs, followed by the `onFailureJob` of each job that has one. */
  readonly jobs: readonly JobDraft[];
  /** The caller's own key. A repeated call must be identical, so add nothing to its jobs that varies between calls. */
  readonly idempotencyKey?: string | undefined;
}

/** Wraps a submission. Change the drafts before you call `next`, and return the result of `next`. */
export type SubmitMiddleware = <T>(submission: Submission, next: () => Promise<T>) => Promise<T>;

/** Returns the negative offset of an earlier request in the same batch. */
export type OffsetLookup = (request: JobRequest) => number | undefined;

export function createDraft(request: JobRequest): JobDraft {
  const { definition, payload, options } = request;
  if (!(definition instanceof JobDefinition)) {
    throw invalid("job", "expected a definition from defineJob(), or definition.with(payload) in a batch or schedule");
  }
  checkOptionNames(options, JOB_OPTION_NAMES);
  checkUnchanged(request);

  const { defaults, kind } = definition;
  // V8 gives each object that adds properties to a leading spread its own hidden class, which makes every read slow.
  const draft = Object.assign({}, defaults, { kind, payload, meta: {} }) as JobDraft;

  // A submission's start time replaces the default start time in either form.
  if (options.runAt !== undefined || options.delayMs !== undefined) draft.runAt = draft.delayMs = undefined;
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined) Object.assign(draft, { [name]: value as unknown });
  }
  draft.meta = { ...defaults.meta, ...options.meta };
  if (defaults.limits) draft.limits = mergeLimits(defaults.limits, options.limits);

  const onFailureJob = options.onFailureJob ?? defaults.onFailureJob;
  return Object.assign(
    draft,
    onFailureJob !== undefined && { onFailureJob: createFailureDraft(onFailureJob, payload) },
  );
}

function createFailureDraft(job: NonNullable<JobOptions["onFailureJob"]>, payload: unknown): FailureDraft {
  const request = job instanceof JobDefinition ? job.with(payload) : (job as JobRequest);
  if (!(request?.definition instanceof JobDefinition)) {
    throw invalid("onFailureJob", "expected a definition from defineJob(), or definition.with(payload)");
  }

  const draft = createDraft(request);
  const option = (["unique", "dependsOn", "onFailureJob"] as const).find((name) => draft[name] !== undefined);
  if (option) throw invalid("onFailureJob", `"${draft.kind}" has ${option}, which such a job cannot have; remove it`);
  return Object.assign(draft, { request });
}

/** Middleware has to see these too, or a failure would be handled without the caller's context. */
export function withFailureJobs(jobs: readonly JobDraft[]): JobDraft[] {
  return [...jobs, ...jobs.flatMap((job) => job.onFailureJob ?? [])];
}

export function encodeDraft(draft: JobDraft, offsetOf?: OffsetLookup): string {
  const fields = {
    kind: draft.kind,
    queue: draft.queue,
    name: draft.name,
    priority: draft.priority,
    retries: draft.retries,
    backoff: draft.backoff === undefined ? undefined : encodeBackoff(draft.backoff),
    on_failure: draft.onFailure,
    delay_ms: typeof draft.delayMs === "number" ? Math.max(0, Math.ceil(draft.delayMs)) : draft.delayMs,
    run_at_ms: draft.runAt === undefined ? undefined : instantToMs("runAt", draft.runAt),
    expire_ms: typeof draft.expireMs === "number" ? Math.ceil(draft.expireMs) : draft.expireMs,
    unique: draft.unique,
    unique_until: draft.uniqueUntil,
    on_conflict: draft.onConflict,
    limits: draft.limits,
    tenant: draft.tenant,
    resources: draft.resources,
    max_fails: draft.maxFails,
    groups: draft.groups,
    depends: draft.dependsOn?.map((dependency) => encodeDependency(dependency, draft.groups, offsetOf)),
    lease_ms: draft.leaseMs,
    rerun_on_loss: draft.rerunOnLoss,
    timeout_s: encodeSeconds("timeLimitMs", draft.timeLimitMs),
    grace_s: encodeSeconds("gracePeriodMs", draft.gracePeriodMs),
    meta: Object.keys(draft.meta).length > 0 ? draft.meta : undefined,
    ...draft.spec,
  };

  const options = encodeJson(withoutUndefined(fields), "options").slice(0, -1);
  const failureJob = draft.onFailureJob ? `,"on_failure_job":${encodeDraft(draft.onFailureJob)}` : "";
  return `${options}${failureJob},"args":${encodeJson(draft.payload, "payload")}}`;
}

/** Whether the job means the same next to the jobs of other callers. Names and group dependencies do not. */
export function isMergeable({ dependsOn = [], onConflict, spec }: JobDraft): boolean {
  // The cluster plans a request as a whole, so the other policies would not see the preceding jobs' effects.
  if ((spec?.on_conflict ?? onConflict ?? "keep") !== "keep") return false;
  if (spec && ("as" in spec || "depends" in spec || "ops" in spec)) return false;
  return !dependsOn.some((dependency) => isRecord(dependency) && "group" in dependency);
}

/** Most options are unset, and `encodeJson` would run its replacer for each. */
function withoutUndefined(fields: Record<string, unknown>): Record<string, unknown> {
  const defined: Record<string, unknown> = {};
  for (const name in fields) if (fields[name] !== undefined) defined[name] = fields[name];
  return defined;
}

function encodeBackoff(backoff: NonNullable<JobOptions["backoff"]>): object {
  if (!isRecord(backoff)) throw invalid("backoff", "expected an object such as { baseMs: 1000, capMs: 60000 }");
  checkOptionNames(backoff, ["baseMs", "capMs"]);
  if ((backoff.baseMs ?? 0) > (backoff.capMs ?? Infinity))
    throw invalid("backoff", "expected a baseMs of at most capMs");
  return { base_ms: backoff.baseMs, cap_ms: backoff.capMs };
}

function encodeSeconds(option: string, ms: number | undefined): number | undefined {
  return ms === undefined ? undefined : checkRange(option, ms, 0, Number.MAX_SAFE_INTEGER) / 1_000;
}

function encodeDependency(
  dependency: Dependency,
  ownGroups: JobDraft["groups"],
  offsetOf: OffsetLookup | undefined,
): unknown[] {
  if (isRecord(dependency) && "group" in dependency) {
    const { group, statuses } = dependency;
    if (statuses === undefined && !ownGroups?.includes(group))
      throw invalid("dependsOn", `expected the outcomes of group ${group}, as in statuses: ["succeeded"] or "any"`);
    return [`group:${group}`, encodeStatuses(statuses ?? [])];
  }
  if (isRecord(dependency) && "job" in dependency)
    return [encodeReference(dependency.job, offsetOf), encodeStatuses(dependency.statuses)];
  return [encodeReference(dependency, offsetOf), ["success"]];
}

function encodeStatuses(statuses: readonly string[] | "any"): readonly string[] {
  return statuses === "any" ? ["success", "error", "canceled"] : statuses;
}

function encodeReference(reference: JobReference, offsetOf: OffsetLookup | undefined): number {
  if (reference instanceof Job) return reference.id;
  if (typeof reference === "number" && reference > 0) return reference;
  const offset = typeof reference === "number" ? undefined : offsetOf?.(reference as JobRequest);
  if (offset !== undefined) return offset;
  throw invalid("dependsOn", "expected a submitted job, a job ID, or an earlier request of the same batch");
}
