/** A handle to a submitted job. */

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Api } from "./api.js";
import { brand } from "./brand.js";
import { JobFailedError, RaftqError } from "./errors.js";
import { encodeJson } from "./json.js";
import { withQuery } from "./request.js";
import { checkResult } from "./results.js";
import { withLinkedController } from "./signals.js";
import { clearTimeout, setTimeout } from "./timers.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames, checkRange, MAX_TIMER_MS } from "./validate.js";
import type {
  ContinuationLinks,
  JobState,
  JobStatus,
  SettledJob,
  SubmitOutcome,
  Submitted,
  WireJob,
  WireLogLine,
  WireSignalResult,
} from "./wire.js";

/** @internal */
export const JOB_INFO_FIELDS =
  "id,queue,kind,name,state,status,title,index,params,version,attempts,fail_reason,meta,progress,ops";
const PROGRESS_POLL_MS = 500;
const LOG_PAGE_LINES = 1_000;
/** Bounds how long a frozen node can delay a value. */
const STREAM_POLL_MS = 5_000;

export interface JobInfo<Result = unknown> {
  id: number;
  kind: string;
  queue: string;
  name: string | null;
  /** What is happening to the job. */
  state: JobState;
  status: JobStatus;
  /** One short line, such as `mail(to="ann")`. */
  title: string | null;
  /** The job's position and parameters in a sweep. */
  index: number | bigint | null;
  params: unknown;
  payload: unknown;
  meta: Record<string, unknown>;
  attempts: number;
  progress: unknown;
  /** Defined once the job has succeeded. */
  result: Result | undefined;
  /** The ID of the job that has the result instead, if the handler called `continueAs`. */
  continuedAs?: number;
  /** The reason and the error text of the latest failure. */
  failReason: string | null;
  error: string | null;
  /** One line with the type and message of that error. */
  summary: string | null;
}

export interface LogLine {
  time: Date;
  text: string;
}

/** Pass an event's `id` as `after` to resume after that event. */
export type StreamEvent<Value = unknown> =
  /** `step` is the step that emitted the value. */
  | { id: number; type: "value"; value: Value; step?: string }
  /** The job runs again, so it can repeat the values of its unfinished steps, or all values if it has no steps. */
  | { id: number; type: "retry"; attempt: number }
  /** The job's log has dropped values. */
  | { id: number; type: "gap" };

export interface StreamOptions extends CallOptions {
  /** The ID of the last event that the reader has. Defaults to the start of the stream. */
  after?: number | undefined;
  /** With `false`, the stream ends after the events that exist now. */
  follow?: boolean | undefined;
}

export interface RetryOptions extends CallOptions {
  /** Runs this step of a workflow again, and all later steps. */
  fromStep?: string | undefined;
  /** Lets a diverged workflow continue with the deployed code, which then need not call the stored steps. */
  acceptCode?: boolean | undefined;
}

export interface ResultOptions extends CallOptions {
  /** How long to wait. There is no limit by default. The job keeps running after a timeout. */
  timeoutMs?: number | undefined;
}

export interface CancelOptions extends CallOptions {
  /** Whether to abort a running job. Defaults to `true`. Otherwise, a running job causes a `not_cancelable` error. */
  kill?: boolean | undefined;
  reason?: string | undefined;
  /** Discards the pending undos of a workflow, and stops one that is running. */
  force?: boolean | undefined;
}

export interface DeleteOptions extends CallOptions {
  /** Also deletes a workflow that has pending undos, without running them. */
  force?: boolean | undefined;
}

export interface SignalOptions extends CallOptions {
  /** The job accepts only the first signal with this key. Defaults to a random key. */
  key?: string | undefined;
}

/** The job that has received a signal. */
export interface SignalRecipient<Result = unknown> extends Job<Result> {
  /** A job that has `failed` stores the signal, but reads it only after a retry. */
  readonly state: JobState;
  /** Pass this as `after` to `stream` to skip the events that precede the signal. */
  readonly streamAfter: number;
}

interface StreamPage<Value> {
  events: StreamEvent<Value>[];
  next: number;
  done: boolean;
  successor?: number | null;
}

export class Job<Result = unknown> {
  static {
    brand(this, "Job");
  }

  readonly id: number;
  /** Whether the submission found this job by its unique key instead of creating the job. */
  readonly existed: boolean;
  /** What the submission did. Undefined for a handle from `raftq.job`. */
  readonly outcome: SubmitOutcome | undefined;
  readonly #api: Api;

  /** @internal */
  constructor(api: Api, id: number, submitted?: Submitted) {
    this.#api = api;
    this.id = id;
    this.existed = submitted?.existed ?? false;
    this.outcome = submitted?.outcome;
  }

  /** Waits for the job or its last continuation. Throws `JobFailedError` if that job fails after all retries or is canceled. */
  result(options: ResultOptions = {}): Promise<Result> {
    const describe = (ms: number): string =>
      `cannot get the result of job ${this.id}: it did not finish within ${ms} ms; wait again or cancel the job`;
    return withWaitTimeout(options, describe, (signal) => this.#awaitResult(signal));
  }

  /**
   * Yields the job or its latest continuation now and after each change of its status or progress. Ends once the job has
   * finished, has failed or is on hold, or is stuck behind such a job.
   */
  async *watch({ signal }: CallOptions = {}): AsyncGenerator<JobInfo<Result>, void> {
    const read = (id: number): Promise<WireJob> => this.#readAwaited(id, JOB_INFO_FIELDS, signal);
    let job: WireJob | undefined = await read(this.id);
    while (job) {
      job = await followContinuations(job, read);
      yield toJobInfo(job);
      job = isSettled(job.status) ? undefined : await this.#awaitChange(job, signal);
    }
  }

  /** Yields the values of the job and its successors, in order and through any outage, until the last job has ended. */
  async *stream<Value = unknown>(options: StreamOptions = {}): AsyncGenerator<StreamEvent<Value>, void> {
    checkOptionNames(options, ["after", "follow", "signal"]);
    const { follow = true, signal } = options;
    let { id } = this;
    let after = checkRange("after", options.after ?? 0, 0, Number.MAX_SAFE_INTEGER);
    for (;;) {
      // A long poll extends its call's deadline, so it would never give up on a wrong address.
      const waitMs = follow && this.#api.transport.hasConnected ? STREAM_POLL_MS : 0;
      const call = new Call("GET", withQuery(`/v1/jobs/${id}/stream`, { after, wait_ms: waitMs }), { waitMs });
      const { events, next, done, successor } = await this.#api.sendPatiently<StreamPage<Value>>(call, signal);
      yield* events;

      if (done && successor) id = successor;
      else if (done || (!follow && next === after)) return;
      after = next;
    }
  }

  async info({ signal }: CallOptions = {}): Promise<JobInfo<Result>> {
    const call = new Call("GET", `/v1/jobs/${this.id}?fields=${JOB_INFO_FIELDS}`);
    return toJobInfo(await this.#api.send<WireJob>(call, signal));
  }

  async logs({ signal }: CallOptions = {}): Promise<LogLine[]> {
    const lines: LogLine[] = [];
    for (let after = 0; ;) {
      const call = new Call("GET", `/v1/jobs/${this.id}/log?after=${after}&limit=${LOG_PAGE_LINES}`);
      const { log } = await this.#api.send<{ log: WireLogLine[] }>(call, signal);
      const last = log.at(-1);
      if (!last) return lines;
      lines.push(...log.map(({ at, text }) => ({ time: new Date(at), text })));
      after = last.serial;
    }
  }

  async cancel(options: CancelOptions = {}): Promise<void> {
    checkOptionNames(options, ["kill", "reason", "force", "signal"]);
    const { kill = true, reason, force, signal } = options;
    const body = encodeJson({ kill, reason, force: force || undefined }, "reason");
    await this.#api.send(new Call("POST", `/v1/jobs/${this.id}/cancel`, { body }), signal);
  }

  /** Runs a failed or canceled job again, or starts a retrying or scheduled job now. A job on hold is a `conflict`. */
  async retry(options: RetryOptions = {}): Promise<void> {
    checkOptionNames(options, ["fromStep", "acceptCode", "signal"]);
    const { fromStep, acceptCode, signal } = options;
    const body = encodeJson({ from_step: fromStep, accept_code: acceptCode || undefined }, "fromStep");
    await this.#api.send(new Call("POST", `/v1/jobs/${this.id}/retry`, { body }), signal);
  }

  /** Submits a copy of the job, even if the job has succeeded, and returns the copy. */
  async rerun({ signal }: CallOptions = {}): Promise<Job<Result>> {
    const copy = await this.#api.send<Submitted>(new Call("POST", `/v1/jobs/${this.id}/rerun`, { body: "{}" }), signal);
    return new Job<Result>(this.#api, copy.id, copy);
  }

  /** Keeps the job from starting until `unhold`. */
  async hold({ signal }: CallOptions = {}): Promise<void> {
    await this.#api.send(new Call("POST", `/v1/jobs/${this.id}/hold`, { body: "{}" }), signal);
  }

  /** Lifts the job's hold. A failed job is a `conflict`. */
  async unhold({ signal }: CallOptions = {}): Promise<void> {
    await this.#api.send(new Call("POST", `/v1/jobs/${this.id}/unhold`, { body: "{}" }), signal);
  }

  /** Sends a JSON value to the job's `waitFor`. The job stores a signal that arrives before its wait. */
  async sendSignal(name: string, value?: unknown, options: SignalOptions = {}): Promise<void> {
    await this.deliverSignal(name, value, options);
  }

  /** Like `sendSignal`, but returns the recipient, which is the job's latest successor if it has one. */
  async deliverSignal(name: string, value?: unknown, options: SignalOptions = {}): Promise<SignalRecipient<Result>> {
    checkOptionNames(options, ["key", "signal"]);
    const { key = randomUUID(), signal } = options;
    const body = `${encodeJson({ name, key }, "name").slice(0, -1)},"value":${encodeJson(value, "value")}}`;
    const call = new Call("POST", `/v1/jobs/${this.id}/signals`, { body });
    const response = await this.#api.send<WireSignalResult & { job: { id: number } }>(call, signal);
    return toRecipient(new Job<Result>(this.#api, response.job.id), response);
  }

  async delete({ force, signal }: DeleteOptions = {}): Promise<void> {
    const body = force ? '{"force":true}' : undefined;
    await this.#api.send(new Call("DELETE", `/v1/jobs/${this.id}`, { body }), signal);
  }

  /** Returns the job once it has a new version or new progress, or `undefined` if it is stuck. */
  async #awaitChange(job: WireJob, signal: AbortSignal | undefined): Promise<WireJob | undefined> {
    for (;;) {
      const changed = await this.#poll(job, signal);
      if (changed) return changed;

      // A blocked job reports no progress, and the failure of its dependency does not change it.
      if (job.status === "blocked") {
        if (await this.#api.waiter.isStuck(job.id, signal)) return undefined;
        continue;
      }

      // Progress does not change the job's version and ends no long poll. The next poll returns a newer version.
      const { version, progress } = await this.#readAwaited(job.id, "version,progress", signal);
      if (version === job.version && !isDeepStrictEqual(progress, job.progress)) return { ...job, progress };
    }
  }

  /** Unlike a plain read, this route also finds a job that its success has just removed. */
  async #readAwaited(id: number, fields: string, signal: AbortSignal | undefined): Promise<WireJob> {
    const call = new Call("GET", `/v1/jobs/${id}/wait?fields=${fields}`);
    return (await this.#api.sendPatiently<{ job: WireJob }>(call, signal)).job;
  }

  /** Waits briefly for the job's next version, and returns `undefined` if the job does not change. */
  async #poll({ id, version }: WireJob, signal: AbortSignal | undefined): Promise<WireJob | undefined> {
    const waitMs = PROGRESS_POLL_MS;
    const path = `/v1/jobs/${id}/wait?since=${version}&timeout_ms=${waitMs}&fields=${JOB_INFO_FIELDS}`;
    const { job } = await this.#api.sendPatiently<{ job?: WireJob }>(new Call("GET", path, { waitMs }), signal);
    return job;
  }

  async #awaitResult(signal: AbortSignal | undefined): Promise<Result> {
    const wait = (id: number): Promise<SettledJob> => this.#api.waiter.wait(id, signal);
    const job = await followContinuations(await wait(this.id), wait);

    const { result, error, summary } = job.outcome;
    if (job.status === "success") return checkResult(result) as Result;
    const { id: jobId, state, status, fail_reason: reason } = job;
    throw new JobFailedError({ jobId, state, status, reason, error, summary });
  }
}

/**
 * Runs `wait` with a signal that also aborts at the timeout, with a `wait_timeout` error.
 * @internal
 */
export async function withWaitTimeout<T>(
  options: ResultOptions,
  describeTimeout: (timeoutMs: number) => string,
  wait: (signal: AbortSignal | undefined) => Promise<T>,
): Promise<T> {
  checkOptionNames(options, ["timeoutMs", "signal"]);
  const { timeoutMs = Infinity, signal } = options;
  checkRange("timeoutMs", timeoutMs, 0, Infinity);

  // Only a timeout needs a controller.
  if (timeoutMs > MAX_TIMER_MS) return wait(signal);
  return withLinkedController([signal], async (controller) => {
    const timer = setTimeout(
      () => controller.abort(new RaftqError("wait_timeout", describeTimeout(timeoutMs))),
      timeoutMs,
    );
    try {
      return await wait(controller.signal);
    } finally {
      clearTimeout(timer);
    }
  });
}

/** @internal */
export function toJobInfo<Result>(job: WireJob): JobInfo<Result> {
  return {
    id: job.id,
    kind: job.kind,
    queue: job.queue,
    name: job.name,
    state: job.state,
    status: job.status,
    title: job.title,
    index: job.index ?? null,
    params: job.params ?? null,
    payload: job.ops[0]?.args ?? null,
    meta: job.meta ?? {},
    attempts: job.attempts,
    progress: job.progress ?? null,
    result: job.status === "success" ? (resultOf(job) as Result) : undefined,
    failReason: job.fail_reason,
    ...failureOf(job),
    ...(job.continued_as ? { continuedAs: job.continued_as } : {}),
  };
}

/** @internal */
export function toRecipient<Result>(job: Job<Result>, response: WireSignalResult): SignalRecipient<Result> {
  if (response.state === "failed") {
    const message = `job ${job.id} has failed, so it cannot read the signal yet; retry the job`;
    process.emitWarning(new RaftqError("job_failed", message, { details: { id: job.id } }));
  }
  return Object.assign(job, { state: response.state, streamAfter: response.stream_after });
}

/** Returns the latest job of a workflow. */
async function followContinuations<Fields extends ContinuationLinks>(
  first: Fields,
  read: (id: number) => Promise<Fields>,
): Promise<Fields> {
  let job = first;
  while (job.continued_as) job = await read(job.latest_continuation ?? job.continued_as);
  return job;
}

function resultOf({ ops }: Pick<WireJob, "ops">): unknown {
  return ops.at(-1)?.result ?? null;
}

function failureOf({ ops }: Pick<WireJob, "ops">): Pick<JobInfo, "error" | "summary"> {
  const attempt = ops.map((op) => op.history.at(-1)).findLast((last) => (last?.error ?? null) !== null);
  return { error: attempt?.error ?? null, summary: attempt?.summary ?? null };
}

function isSettled(status: JobStatus): boolean {
  return status === "success" || status === "error" || status === "canceled" || status === "buried";
}
