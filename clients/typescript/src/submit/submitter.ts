/** Takes job requests through validation and middleware to the cluster. */

import { isDeepStrictEqual } from "node:util";
import type { Api } from "../api.js";
import { checkPayload, type JobRequest } from "../definition.js";
import { messageOf } from "../errors.js";
import { Job } from "../job.js";
import { copyJson } from "../json.js";
import { runMiddleware } from "../middleware.js";
import { sendAsRunningJob } from "../running-job.js";
import { checkWrite } from "../scope.js";
import { Call } from "../transport/call.js";
import { invalid } from "../validate.js";
import { errorFromWire, type SubmitResult, type Submitted } from "../wire.js";
import { SubmitBatchers } from "./batcher.js";
import {
  createDraft,
  encodeDraft,
  isMergeable,
  type JobDraft,
  type Submission,
  type SubmitMiddleware,
  withFailureJobs,
} from "./draft.js";
import { readSubmission } from "./response.js";

interface WriteSettings {
  idempotencyKey?: string | undefined;
  signal?: AbortSignal | undefined;
}

interface BatchSettings extends WriteSettings {
  atomic: boolean;
  once?: boolean | undefined;
}

interface BatchItem {
  request: JobRequest;
  draft?: JobDraft;
  /** Set if the client rejected the request before sending the batch. */
  outcome?: PromiseRejectedResult;
}

type PayloadCheck = (draft: JobDraft, request: JobRequest | undefined) => Promise<unknown> | undefined;

export class Submitter {
  readonly middleware: SubmitMiddleware[] = [];
  readonly #batchers: SubmitBatchers;

  constructor(private readonly api: Api) {
    this.#batchers = new SubmitBatchers(api.transport, api.timeoutMs);
  }

  submit<Result>(request: JobRequest<Result>, settings: WriteSettings): Promise<Job<Result>> {
    const { idempotencyKey } = settings;
    return this.#prepareOne({ operation: "submit", idempotencyKey }, request, async (draft) => {
      const spec = encodeDraft(draft);
      // A merged submission bypasses the check in `Api`.
      checkWrite(true);
      const [result] =
        idempotencyKey === undefined && isMergeable(draft)
          ? [await sendAsRunningJob((parentJob) => this.#batchers.submit(spec, settings.signal, parentJob))]
          : ((await this.#post(`{"jobs":[${spec}]}`, 1, settings)) as [SubmitResult]);
      if (!result.ok) throw errorFromWire(result.error);
      return this.#toJob<Result>(result);
    });
  }

  /** Submits an explicit batch. In a batch that is not atomic, an invalid request fails alone. */
  submitBatch(requests: readonly JobRequest[], settings: BatchSettings): Promise<PromiseSettledResult<Job>[]> {
    return this.api.track(async () => {
      const items = requests.map((request): BatchItem => ({ request }));
      for (const item of items) {
        try {
          item.draft = createDraft(item.request);
          const check = checkJob(checkGivenPayload, item.draft, item.request);
          if (check) await check;
        } catch (reason) {
          if (settings.atomic) throw reason;
          item.outcome = { status: "rejected", reason };
        }
      }

      const jobs = items.flatMap(({ draft, outcome }) => (draft && !outcome ? [draft] : []));
      const { idempotencyKey } = settings;
      return this.#intercept({ operation: "batch", jobs, idempotencyKey }, () => this.#sendBatch(items, settings));
    });
  }

  /** Passes the job of a schedule to `send` as an encoded spec. */
  prepareSchedule<T>(request: JobRequest, send: (spec: string) => Promise<T>): Promise<T> {
    return this.#prepareOne({ operation: "schedule" }, request, (draft) => send(encodeDraft(draft)));
  }

  /** Passes a job to `send` as an encoded spec, for a request that submits the job only if it does not exist. */
  prepareSubmission<T>(request: JobRequest, send: (spec: string) => Promise<T>): Promise<T> {
    return this.#prepareOne({ operation: "submit" }, request, (draft) => send(encodeDraft(draft)));
  }

  /** Returns the specs of a step's children, which a lease call submits. */
  async prepareChildren(requests: readonly JobRequest[]): Promise<string[]> {
    const positions = new Map(requests.map((request, position) => [request, position]));
    const encodeAll = (jobs: readonly JobDraft[]): string[] =>
      jobs.map((draft, index) =>
        encodeDraft(draft, (request) => {
          const offset = (positions.get(request) ?? index) - index;
          return offset < 0 ? offset : undefined;
        }),
      );
    return await this.prepareList("batch", requests, encodeAll);
  }

  /** Passes the jobs to `send` after validation and middleware, unless any of them is invalid. */
  async prepareList<T>(
    operation: Submission["operation"],
    requests: readonly JobRequest[],
    send: (jobs: readonly JobDraft[]) => T | Promise<T>,
  ): Promise<T> {
    const jobs = requests.map((request) => createDraft(request));
    for (const [index, draft] of jobs.entries()) {
      const check = checkJob(checkGivenPayload, draft, requests[index]);
      if (check) await check;
    }

    return this.#intercept({ operation, jobs }, async () => {
      for (const [index, draft] of jobs.entries()) {
        const check = checkJob(checkDecodedPayload, draft, requests[index]);
        if (check) await check;
      }
      return send(jobs);
    });
  }

  #prepareOne<T>(
    { operation, idempotencyKey }: Omit<Submission, "jobs">,
    request: JobRequest,
    send: (draft: JobDraft) => Promise<T>,
  ): Promise<T> {
    return this.api.track(async () => {
      const draft = createDraft(request);
      const check = checkJob(checkGivenPayload, draft, request);
      if (check) await check;
      const checkAndSend = (): Promise<T> =>
        checkJob(checkDecodedPayload, draft, request)?.then(() => send(draft)) ?? send(draft);
      // Each promise costs several calls of the async hooks once the process runs a worker or a tracer.
      if (this.middleware.length === 0) return await checkAndSend();
      return this.#intercept({ operation, idempotencyKey, jobs: [draft] }, checkAndSend);
    });
  }

  #intercept<T>(submission: Submission, send: () => Promise<T>): Promise<T> {
    return runMiddleware<Submission, T>(
      this.middleware,
      { ...submission, jobs: withFailureJobs(submission.jobs) },
      send,
    );
  }

  async #sendBatch(items: BatchItem[], settings: BatchSettings): Promise<PromiseSettledResult<Job>[]> {
    const { atomic, once } = settings;
    const sent: BatchItem[] = [];
    const specs: string[] = [];
    const positions = new Map<JobRequest, number>();
    const offsetOf = (request: JobRequest): number | undefined => {
      const position = positions.get(request);
      return position === undefined ? undefined : position - sent.length;
    };

    for (const item of items) {
      if (!item.draft || item.outcome) continue;
      try {
        const check = checkJob(checkDecodedPayload, item.draft, item.request);
        if (check) await check;
        specs.push(encodeDraft(item.draft, offsetOf));
        positions.set(item.request, sent.length);
        sent.push(item);
      } catch (reason) {
        if (atomic) throw reason;
        item.outcome = { status: "rejected", reason };
      }
    }

    const body = `{"jobs":[${specs.join(",")}]${atomic ? ',"atomic":true' : ""}${once ? ',"once":true' : ""}}`;
    const results = sent.length > 0 ? await this.#post(body, sent.length, settings) : [];
    if (atomic) throwFirstCause(results);
    const outcomes = new Map(results.map((result, index) => [sent[index], this.#toOutcome(result)]));
    return items.flatMap((item) => item.outcome ?? outcomes.get(item) ?? []);
  }

  async #post(body: string, count: number, { idempotencyKey, signal }: WriteSettings): Promise<SubmitResult[]> {
    const response = await sendAsRunningJob((parentJob) =>
      this.api.dispatch(new Call("POST", "/v1/jobs", { body, key: idempotencyKey, parentJob }), signal),
    );
    return readSubmission(response, count);
  }

  #toJob<Result>(submitted: Submitted): Job<Result> {
    return new Job(this.api, submitted.id, submitted);
  }

  #toOutcome(result: SubmitResult): PromiseSettledResult<Job> {
    return result.ok
      ? { status: "fulfilled", value: this.#toJob(result) }
      : { status: "rejected", reason: errorFromWire(result.error) };
  }
}

/** Applies `check` to a job and its `onFailureJob`. Only an asynchronous schema yields a promise. */
function checkJob(check: PayloadCheck, draft: JobDraft, request: JobRequest | undefined): Promise<unknown> | undefined {
  const { onFailureJob } = draft;
  if (!onFailureJob) return check(draft, request);
  const checkFailureJob = (): Promise<unknown> | undefined => check(onFailureJob, onFailureJob.request);
  return check(draft, request)?.then(checkFailureJob) ?? checkFailureJob();
}

function checkGivenPayload({ payload }: JobDraft, request: JobRequest | undefined): Promise<unknown> | undefined {
  return checkPayload(request?.definition.schema, payload);
}

/** Throws if the schema would reject the payload as the worker decodes it. A payload that middleware has replaced is exempt. */
function checkDecodedPayload({ payload }: JobDraft, request: JobRequest | undefined): Promise<unknown> | undefined {
  const schema = request?.definition.schema;
  // The worker restores `undefined`, which the schema has already accepted.
  if (!schema || payload !== request.payload || payload === undefined) return undefined;

  const decoded = copyJson(payload, "payload");
  if (isDeepStrictEqual(decoded, payload)) return undefined;
  return checkPayload(schema, decoded, (error) => {
    const problem = `it does not match its schema after conversion to JSON (${messageOf(error)})`;
    return invalid("payload", `${problem}; use a schema that converts the value, such as z.coerce.date()`, error);
  });
}

/** Throws the error of the job that caused an atomic batch to be rejected. The other jobs only report `aborted`. */
function throwFirstCause(results: SubmitResult[]): void {
  const errors = results.flatMap((result, index) =>
    result.ok ? [] : [{ ...result.error, details: { ...result.error.details, index } }],
  );
  const cause = errors.find((error) => error.code !== "aborted") ?? errors[0];
  if (cause) throw errorFromWire(cause);
}
