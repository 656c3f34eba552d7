/** Typed job definitions, which submitters and workers share. */

import { brand } from "./brand.js";
import { captureRequest, type SharedObject } from "./capture.js";
import type { Job } from "./job.js";
import type { Instant } from "./times.js";
import { checkOptionNames, invalid } from "./validate.js";

export const JOB_OPTION_NAMES: readonly (keyof JobOptions)[] = [
  "queue",
  "name",
  "priority",
  "retries",
  "backoff",
  "onFailure",
  "onFailureJob",
  "delayMs",
  "runAt",
  "unique",
  "uniqueUntil",
  "onConflict",
  "limits",
  "tenant",
  "resources",
  "maxFails",
  "groups",
  "dependsOn",
  "leaseMs",
  "rerunOnLoss",
  "expireMs",
  "timeLimitMs",
  "gracePeriodMs",
  "meta",
  "spec",
];

export type FinalStatus = "success" | "error" | "canceled";

/** An outcome that a dependency accepts. The statuses `success` and `error` mean `succeeded` and `failed`. */
type AcceptedOutcome = "succeeded" | "failed" | FinalStatus;

/** What a submission does if another job has its unique key. */
export type ConflictPolicy = "keep" | "retry_failed" | "skip_succeeded" | "add_if_failed" | "replace";

/** The public members of a `Job`, which a job from another copy or version of this package also has. */
type SubmittedJob = Omit<Job, "sendSignal" | "deliverSignal" | "stream" | "rerun" | "hold" | "unhold">;

/** A submitted job, its ID, or an earlier request in the same batch. */
export type JobReference = SubmittedJob | JobRequest | number;

/**
 * A job that must succeed first, a job with other accepted outcomes, or a group with its accepted outcomes. Only a
 * member of the group can omit those, and then waits for its turn.
 */
export type Dependency =
  | JobReference
  | { job: JobReference; statuses: readonly AcceptedOutcome[] | "any" }
  | { group: string; statuses?: readonly AcceptedOutcome[] | "any" };

/** A definition that accepts `Input`. A property checks its parameter strictly, which the method `with` does not. */
interface DefinitionFor<Input> {
  readonly kind: string;
  readonly with: (payload: Input) => JobRequest;
}

/** `Input` is the payload type of the job that has these options. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- Options that are declared alone must fit every job.
export interface JobOptions<Input = any> {
  /** Defaults to `default`. */
  queue?: string | undefined;
  /** A label for listings and the web UI. */
  name?: string | undefined;
  /** Lower numbers run first. */
  priority?: number | "very-high" | "high" | "normal" | "low" | "very-low" | undefined;
  /** How often to retry after a failure. Defaults to 0. */
  retries?: number | undefined;
  /** The delay before a retry, which doubles from `baseMs` up to `capMs`. Defaults to 30 seconds and 30 minutes. */
  backoff?: { baseMs?: number; capMs?: number } | undefined;
  /**
   * The status of the job when no retry is left. With `bury`, the default, the job stays unfinished until you retry or
   * cancel it, so it blocks its dependents and keeps its unique key. With `error`, the job finishes.
   */
  onFailure?: "bury" | "error" | undefined;
  /**
   * The job that the cluster submits after each final failure, including a crash and a missed deadline. A definition gets
   * the payload of the failed job, and `definition.with(payload)` its own. Its handler finds the failure in `job.inputs()`.
   */
  onFailureJob?: DefinitionFor<Input> | JobRequest | undefined;
  delayMs?: number | undefined;
  runAt?: Instant | undefined;
  /** While an unfinished job has this key, a submission returns that job instead of creating a job. */
  unique?: string | undefined;
  /** With `start`, the unique key becomes free as soon as the job starts. */
  uniqueUntil?: "start" | "end" | undefined;
  /** Defaults to `retry_failed`. With `replace` and a `delayMs`, repeated submissions are debounced. */
  onConflict?: ConflictPolicy | undefined;
  /** Limit groups that apply across all workers: `smtp:4` for four concurrent jobs, or `smtp:5/s` for a rate. */
  limits?: readonly string[] | undefined;
  /** The party on whose behalf the job runs. In a fair queue, tenants take turns. */
  tenant?: string | undefined;
  /** Named resources, such as `{ gpu: 0.5 }`. Such a job needs a `raftq worker` that offers them. */
  resources?: Readonly<Record<string, number>> | undefined;
  /** Puts the job on hold once this many jobs of one of its groups have failed permanently. */
  maxFails?: number | undefined;
  groups?: readonly string[] | undefined;
  dependsOn?: readonly Dependency[] | undefined;
  /** How long a worker can be unresponsive before the job is requeued. Defaults to 60,000. */
  leaseMs?: number | undefined;
  /** Set to `false` for a job that must not run again after its worker crashed. */
  rerunOnLoss?: boolean | undefined;
  /** Fails the job with `expired` if it still waits for an attempt this long after its submission. */
  expireMs?: number | undefined;
  /** How long each attempt can run. The handler's signal then aborts, and the attempt fails with the reason `time`. */
  timeLimitMs?: number | undefined;
  /** How long the handler has to return after its signal aborts. Defaults to 5,000. */
  gracePeriodMs?: number | undefined;
  /** Application data, up to 16 KiB. The keys of a submission are added to the keys of the definition. */
  meta?: Record<string, unknown> | undefined;
  /** Any other field of a job spec, named as in the HTTP API, such as `{ lost_limit: 10 }`. */
  spec?: Record<string, unknown> | undefined;
}

type Validation<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly { readonly message: string; readonly path?: readonly PathSegment[] | undefined }[] };
type PathSegment = PropertyKey | { readonly key: PropertyKey };

/** The part of the Standard Schema interface that the client uses. Zod, Valibot and ArkType implement this interface. */
export interface PayloadSchema<Input, Output> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

/** A job that has not been submitted yet, for a batch or a schedule. */
export interface JobRequest<Result = unknown> {
  readonly definition: JobDefinition<unknown, Result, unknown>;
  readonly payload: unknown;
  readonly options: JobOptions;
  /** @internal */
  readonly sharedObjects?: readonly SharedObject[];
}

/** A kind of job. Submitters pass `Input`, and handlers receive `Payload`. The two differ only if a schema converts values. */
export class JobDefinition<Payload = unknown, Result = unknown, Input = Payload> {
  static {
    brand(this, "JobDefinition");
  }

  /** Exists only for type inference. */
  declare readonly types?: { payload: Payload; result: Result; input: Input };

  constructor(
    readonly kind: string,
    readonly defaults: JobOptions,
    readonly schema?: PayloadSchema<Input, Payload>,
  ) {}

  /** Describes a job for `submitAll`, `submitEach`, `job.all` or a schedule, with copies of the arguments. */
  with(payload: Input, options: JobOptions<Input> = {}): JobRequest<Result> {
    return captureRequest<Result>({ definition: this, payload, options });
  }

  /** Sets the result type of a definition whose payload type comes from a schema. */
  returning<NewResult>(): JobDefinition<Payload, NewResult, Input> {
    return new JobDefinition(this.kind, this.defaults, this.schema);
  }
}

/** Defines a kind of job and its default options. A definition belongs to no client, so tests can reuse it. */
export function defineJob<Payload = unknown, Result = unknown, Input = Payload>(
  kind: string,
  options: JobOptions<NoInfer<Input>> & { schema?: PayloadSchema<Input, Payload> } = {},
): JobDefinition<Payload, Result, Input> {
  if (typeof kind !== "string" || kind === "") throw invalid("kind", 'expected a name such as "mail"');

  const { schema, ...defaults } = options;
  checkOptionNames(defaults, JOB_OPTION_NAMES);
  return new JobDefinition(kind, defaults, schema);
}

/**
 * Returns a `defineJob` with defaults for all of an application's jobs. The defaults belong to the definitions instead of
 * a client, so they also apply with the client of a test.
 */
export function defineJobWith(defaults: Omit<JobOptions, "unique">): typeof defineJob {
  checkOptionNames(defaults, JOB_OPTION_NAMES);
  if ("unique" in defaults) throw invalid("unique", "all jobs would share one key; set it for one job instead");

  return (kind, options = {}) => {
    // A definition's start time replaces the default start time in either form.
    const start = "runAt" in options || "delayMs" in options ? { runAt: undefined, delayMs: undefined } : {};
    const meta = { ...defaults.meta, ...options.meta };
    const limits = defaults.limits && { limits: mergeLimits(defaults.limits, options.limits) };
    return defineJob(kind, { ...defaults, ...start, ...options, meta, ...limits });
  };
}

/**
 * Only an empty list removes the default limits. The cluster rejects a value that is not a list.
 * @internal
 */
export function mergeLimits(defaults: readonly string[], own: readonly string[] | undefined): readonly string[] {
  if (own === undefined) return defaults;
  return Array.isArray(own) && own.length > 0 ? [...new Set([defaults, own as readonly string[]].flat())] : own;
}

/** Returns the payload as the schema converts it, or throws an `invalid` error. */
async function parsePayload(schema: PayloadSchema<unknown, unknown>, payload: unknown): Promise<unknown> {
  return valueOf(await schema["~standard"].validate(payload));
}

/** Fails with `wrap` of an `invalid` error if the schema rejects the payload. Only an asynchronous schema yields a promise. */
export function checkPayload(
  schema: PayloadSchema<unknown, unknown> | undefined,
  payload: unknown,
  wrap: (error: unknown) => unknown = (error) => error,
): Promise<unknown> | undefined {
  const fail = (error: unknown): never => {
    throw wrap(error);
  };
  try {
    const validation = schema?.["~standard"].validate(payload);
    if (validation && "then" in validation) return validation.then(valueOf).catch(fail);
    if (validation) valueOf(validation);
    return undefined;
  } catch (error) {
    return fail(error);
  }
}

function valueOf(validation: Validation<unknown>): unknown {
  if (!validation.issues) return validation.value;

  const problems = validation.issues.map(({ message, path = [] }) => {
    const keys = path.map((segment) => String(typeof segment === "object" ? segment.key : segment));
    return keys.length > 0 ? `${keys.join(".")}: ${message}` : message;
  });
  throw invalid("payload", problems.join("; "));
}

/** Like `parsePayload`, for a payload that was JSON. There, `null` also stands for `undefined`, which JSON lacks. */
export async function parseDecodedPayload(schema: PayloadSchema<unknown, unknown>, payload: unknown): Promise<unknown> {
  try {
    return await parsePayload(schema, payload);
  } catch (error) {
    if (payload !== null) throw error;
    const validation = await schema["~standard"].validate(undefined);
    if (validation.issues) throw error;
    return validation.value;
  }
}
