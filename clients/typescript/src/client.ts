import { Api } from "./api.js";
import { type Backend, createClusterBackend } from "./backend.js";
import { brand } from "./brand.js";
import { captureRequest } from "./capture.js";
import type { JobDefinition, JobOptions, JobRequest } from "./definition.js";
import { type Declarations, deploy, type DeployChange, type DeployOptions } from "./deploy.js";
import { Group } from "./group.js";
import { Job, type JobInfo, type SignalRecipient } from "./job.js";
import { countJobs, type JobSelection, listJobs, type ListOptions } from "./listing.js";
import { type Database, insertJobs, OutboxJob } from "./outbox.js";
import { type RequestOptions, sendRequest } from "./request.js";
import { Schedules } from "./schedules.js";
import type { SubmitMiddleware } from "./submit/draft.js";
import { Submitter } from "./submit/submitter.js";
import type { Method } from "./transport/call.js";
import type { CallOptions, ClientOptions } from "./transport/options.js";
import { sendUniqueSignal, type UniqueSignalOptions } from "./unique-signal.js";
import { checkOptionNames, checkRange, describeValue, invalid } from "./validate.js";
import { Worker, type WorkerOptions } from "./worker/worker.js";

const DEFAULT_TIMEOUT_MS = 10_000;
const BATCH_OPTION_NAMES = ["once", "idempotencyKey", "signal"];

export interface WriteOptions extends CallOptions {
  /** Makes the call safe to repeat for 15 minutes, even from another process. The repeated call must be identical. */
  idempotencyKey?: string | undefined;
}

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- As in `JobOptions`.
export interface SubmitOptions<Input = any> extends JobOptions<Input>, WriteOptions {}

export interface BatchOptions extends WriteOptions {
  /** Also treats a unique key as taken by a job that has succeeded. Every job must have a unique key. */
  once?: boolean | undefined;
}

type JobOf<Request> = Request extends JobRequest<infer Result> ? Job<Result> : never;
type OutboxJobOf<Request> = Request extends JobRequest<infer Result> ? OutboxJob<Result> : never;

/** A client for one cluster. Share one client within a process, so that concurrent submissions share requests. */
export class Raftq {
  static {
    brand(this, "Raftq");
  }

  readonly schedules: Schedules;
  readonly #backend: Backend;
  readonly #api: Api;
  readonly #submitter: Submitter;
  readonly #runningWorkers = new Set<Worker>();

  constructor(options?: ClientOptions);
  /** @internal */
  constructor(options: ClientOptions, backend: Backend);
  constructor(options: ClientOptions = {}, backend: Backend = createClusterBackend(options)) {
    this.#backend = backend;
    this.#api = new Api(
      backend.transport,
      checkRange("timeoutMs", options.timeoutMs ?? DEFAULT_TIMEOUT_MS, 1, Infinity),
    );
    this.#submitter = new Submitter(this.#api);
    this.schedules = new Schedules(this.#api, this.#submitter);
  }

  /** Adds middleware around submissions. The first middleware is the outermost. */
  use(middleware: SubmitMiddleware): this {
    this.#submitter.middleware.push(middleware);
    return this;
  }

  /** Submits a job, and resolves when a majority of the nodes has stored the job. */
  submit<Result, Input>(
    definition: JobDefinition<unknown, Result, Input>,
    payload: NoInfer<Input>,
    { idempotencyKey, signal, ...options }: SubmitOptions<NoInfer<Input>> = {},
  ): Promise<Job<Result>> {
    return this.#submitter.submit(captureRequest({ definition, payload, options }), { idempotencyKey, signal });
  }

  /** Submits all of the jobs or none. On a rejection by the cluster, `error.details.index` identifies the job at fault. */
  async submitAll<const Requests extends readonly JobRequest[]>(
    requests: Requests,
    options: BatchOptions = {},
  ): Promise<{ -readonly [Index in keyof Requests]: JobOf<Requests[Index]> }> {
    checkOptionNames(options, BATCH_OPTION_NAMES);
    const outcomes = await this.#submitter.submitBatch(requests, { ...options, atomic: true });
    return outcomes.map((outcome) => (outcome as PromiseFulfilledResult<Job>).value) as never;
  }

  /** Submits the jobs in one request, and reports each job's outcome in the format of `Promise.allSettled`. */
  async submitEach<const Requests extends readonly JobRequest[]>(
    requests: Requests,
    options: BatchOptions = {},
  ): Promise<{ -readonly [Index in keyof Requests]: PromiseSettledResult<JobOf<Requests[Index]>> }> {
    checkOptionNames(options, BATCH_OPTION_NAMES);
    return (await this.#submitter.submitBatch(requests, { ...options, atomic: false })) as never;
  }

  /**
   * Inserts a job into the outbox on the caller's PostgreSQL connection, without contacting the cluster. `raftq relay`
   * submits the job exactly once if the transaction commits.
   */
  async submitIn<Result, Input>(
    database: Database,
    definition: JobDefinition<unknown, Result, Input>,
    payload: NoInfer<Input>,
    options: JobOptions<NoInfer<Input>> = {},
  ): Promise<OutboxJob<Result>> {
    const request = captureRequest({ definition, payload, options });
    const [id] = await this.#submitter.prepareList("submit", [request], (jobs) => insertJobs(database, jobs));
    return new OutboxJob(this.#api, id as string);
  }

  /** Like `submitIn` for up to 10,000 jobs, in one statement. The cluster accepts or rejects each job separately. */
  async submitAllIn<const Requests extends readonly JobRequest[]>(
    database: Database,
    requests: Requests,
  ): Promise<{ -readonly [Index in keyof Requests]: OutboxJobOf<Requests[Index]> }> {
    const ids = await this.#submitter.prepareList("batch", requests, (jobs) => insertJobs(database, jobs));
    return ids.map((id) => new OutboxJob(this.#api, id)) as never;
  }

  /** Returns the handle that has this `id`, without sending a request. */
  outboxJob<Result = unknown>(id: string): OutboxJob<Result> {
    return new OutboxJob(this.#api, id);
  }

  /** Returns a handle to an existing job, without sending a request. */
  job<Result = unknown>(id: number): Job<Result> {
    if (!Number.isSafeInteger(id) || id < 1) {
      throw invalid("id", `expected a positive integer, but got ${describeValue(id)}`);
    }
    return new Job(this.#api, id);
  }

  /** Sends a JSON value to the `waitFor` of the live job that has this unique key, and returns that job. */
  sendSignal<Result = unknown>(
    unique: string,
    name: string,
    value?: unknown,
    options: UniqueSignalOptions<Result> = {},
  ): Promise<SignalRecipient<Result>> {
    return sendUniqueSignal({ api: this.#api, submitter: this.#submitter }, { unique, name, value }, options);
  }

  /** Replaces the schedules and limits that this application declared before, all or nothing, and returns the changes. */
  deploy(application: string, declarations: Declarations, options: DeployOptions = {}): Promise<DeployChange[]> {
    return deploy({ api: this.#api, submitter: this.#submitter }, application, declarations, options);
  }

  /** Returns a handle to a group of jobs, without sending a request. */
  group(name: string): Group {
    if (typeof name !== "string" || name === "") throw invalid("name", "expected the name of a group");
    return new Group(this.#api, name);
  }

  /** Yields the matching jobs, and reads further pages as the loop needs them. */
  listJobs(options: ListOptions = {}): AsyncGenerator<JobInfo, void> {
    return listJobs(this.#api, options);
  }

  /** Counts the matching jobs. A large count takes several requests, during which jobs can change. */
  countJobs(selection: JobSelection = {}): Promise<number> {
    return countJobs(this.#api, selection);
  }

  /** Calls any JSON route of the HTTP API with the client's failover, retries and credentials, and returns the response. */
  async request<Response = unknown>(method: Method, path: string, options: RequestOptions = {}): Promise<Response> {
    return (await sendRequest(this.#api, method, path, options)) as Response;
  }

  /** Creates a worker. Add handlers with `handle`, and then call `run`. */
  worker(options: WorkerOptions = {}): Worker {
    const client = { api: this.#api, submitter: this.#submitter };
    return new Worker({ client, backend: this.#backend, runningWorkers: this.#runningWorkers }, options);
  }

  /** Stops this client's workers, waits for pending writes, and rejects pending reads. An idle client needs no `close`. */
  async close(): Promise<void> {
    // Handlers can still submit jobs during their grace period. Without workers, the client closes synchronously.
    if (this.#runningWorkers.size > 0) await Promise.all([...this.#runningWorkers].map((worker) => worker.stop()));
    await this.#api.close();
  }
}
