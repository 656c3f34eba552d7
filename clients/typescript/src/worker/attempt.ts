/** Runs one attempt of a job on the application's thread, and converts the handler's behavior into an outcome. */

import { format } from "node:util";
import type { Api } from "../api.js";
import { type JobDefinition, parsePayload } from "../definition.js";
import { hasCode, RaftqError } from "../errors.js";
import { encodeJson } from "../json.js";
import { runMiddleware } from "../middleware.js";
import { runningJob } from "../running-job.js";
import { withQuery } from "../request.js";
import { type JobOutcome, readOutcomes } from "../results.js";
import type { Submitter } from "../submit/submitter.js";
import { Call } from "../transport/call.js";
import type { WireError, WireStepPage } from "../wire.js";
import { StepFailedError } from "../workflow/errors.js";
import { readHistory, type RecordedStep } from "../workflow/history.js";
import { type WorkflowHost, WorkflowRun } from "../workflow/run.js";
import type { ActiveJob, Handler, WorkerMiddleware } from "./handler.js";
import { type AbortCause, JobAbortedError, PermanentError, RetryError, Snooze } from "./outcomes.js";
import type { AttemptData, Outcome, SessionMessage } from "./protocol.js";
import { describeFailure, truncate } from "./text.js";

const MAX_BYTES = { progress: 4 * 1024, checkpoint: 256 * 1024 };
const LATE_SNOOZE_ERROR = "cannot snooze the job: it exceeded its time limit";
const UNSTARTED: Outcome = { type: "release", cause: "unstarted" };

export interface Registration {
  definition: JobDefinition;
  handler: Handler<unknown, unknown>;
}

/** An attempt's connection to the lease keeper. Both methods work while the event loop is blocked. */
export interface KeeperLink {
  send(message: SessionMessage): void;
  receivePending(): void;
}

/** The parts of the client that a handler uses through its job. */
export interface ClientServices {
  api: Api;
  submitter: Submitter;
}

export class Attempt implements ActiveJob {
  readonly id: number;
  readonly kind: string;
  readonly queue: string;
  readonly name: string | null;
  payload: unknown;
  readonly meta: Record<string, unknown>;
  readonly attempt: number;
  failures: number | null;
  readonly retries: number | null;
  readonly scheduledAt: Date | null;
  readonly tenant: string | null;
  readonly lease: number;
  readonly checkpoint: unknown;
  /** The value that caused a `failure` outcome. */
  failureCause: unknown;
  readonly #slot: number;
  readonly #link: KeeperLink;
  readonly #client: ClientServices;
  readonly #supportsSteps: boolean;
  readonly #firstStepPage: WireStepPage | undefined;
  #history: Map<string, RecordedStep> | undefined;
  /** Created by the first step. */
  #run: WorkflowRun | undefined;
  #abandonHandler: ((outcome: Outcome) => void) | undefined;
  /** Created on first use, because a signal costs more than the rest of a short job. */
  #controller: AbortController | undefined;
  #abortReason: JobAbortedError | undefined;
  #finished = false;

  constructor({ slot, grant, attempt, supportsSteps }: AttemptData, link: KeeperLink, client: ClientServices) {
    const { job, op, lease } = grant;
    this.id = job.id;
    this.kind = op.kind;
    this.queue = job.queue;
    this.name = job.name;
    this.payload = op.args ?? null;
    this.meta = job.meta ?? {};
    this.attempt = attempt;
    this.failures = job.failures ?? null;
    this.retries = job.retries ?? null;
    this.scheduledAt = job.scheduled_at === undefined ? null : new Date(job.scheduled_at);
    this.tenant = job.tenant ?? null;
    this.lease = lease;
    this.checkpoint = job.checkpoint ?? null;
    this.#slot = slot;
    this.#link = link;
    this.#client = client;
    this.#supportsSteps = supportsSteps;
    this.#firstStepPage = job.steps;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#abortReason) this.#controller.abort(this.#abortReason);
    return this.#controller.signal;
  }

  // These are arrow functions so that handlers can destructure them.
  readonly throwIfAborted = (): void => {
    this.#link.receivePending();
    if (this.#abortReason) throw this.#abortReason;
  };
  readonly progress = (value: unknown): void => this.#sendJson("progress", value);
  readonly saveCheckpoint = (value: unknown): void => this.#sendJson("checkpoint", value);
  readonly log = (...values: unknown[]): void => {
    if (!this.#finished) this.#link.send({ type: "log", slot: this.#slot, text: truncate(format(...values)) });
  };
  readonly step: ActiveJob["step"] = (name, action) => this.#workflow.step(name, action) as never;
  readonly all: ActiveJob["all"] = (name, requests) => this.#workflow.all(name, requests) as never;
  readonly child: ActiveJob["child"] = (name, request) => this.#workflow.child(name, request) as never;
  readonly sleep: ActiveJob["sleep"] = (name, ms) => this.#workflow.sleep(name, ms) as never;
  readonly waitFor: ActiveJob["waitFor"] = (name, options = {}) => this.#workflow.waitFor(name, options) as never;
  readonly inputs = async <Result>(): Promise<JobOutcome<Result>[]> => {
    const outcomes: JobOutcome<Result>[] = [];
    for await (const outcome of readOutcomes<Result>((after) => this.#readPage("inputs", after)))
      outcomes.push(outcome);
    return outcomes;
  };

  abort(cause: AbortCause): void {
    this.#abortReason ??= new JobAbortedError(cause);
    this.#controller?.abort(this.#abortReason);
  }

  onRecorded(error: WireError | undefined): void {
    if (!error) this.failures = 0;
    this.#run?.onRecorded(error);
  }

  /** Never rejects. A job that was aborted before its handler could start is released without running. */
  async execute(registration: Registration | undefined, middleware: readonly WorkerMiddleware[]): Promise<Outcome> {
    try {
      if (this.#firstStepPage) {
        this.#history = await readHistory(this.#firstStepPage, (after) => this.#readPage("replay", after));
      }
      if (this.#abortReason || !registration) return UNSTARTED;
      const outcome = await new Promise<Outcome>((resolve) => {
        this.#abandonHandler = resolve;
        void this.#runHandler(registration, middleware).then(resolve);
      });
      return this.#run ? await this.#concludeRun(this.#run, outcome) : outcome;
    } catch (error) {
      return this.#abortReason || hasCode(error, "stale_lease", "not_found") ? UNSTARTED : this.#toFailure(error);
    } finally {
      this.#finished = true;
    }
  }

  get #workflow(): WorkflowRun {
    if (this.#run) return this.#run;
    const host: WorkflowHost = {
      supportsSteps: this.#supportsSteps,
      hasRetriesLeft: () => (this.failures ?? 0) < (this.retries ?? 0),
      abortReason: () => {
        this.#link.receivePending();
        return this.#abortReason;
      },
      encodeJobs: (requests) => this.#client.submitter.prepareChildren(requests),
      record: (stepsJson) => this.#link.send({ type: "record", slot: this.#slot, stepsJson }),
      abandonHandler: () => this.#abandonHandler?.({ type: "release", cause: "interrupted" }),
    };
    this.#run = new WorkflowRun(host, this.#history ?? new Map<string, RecordedStep>());
    if (this.#finished) this.#run.end();
    return this.#run;
  }

  async #runHandler(registration: Registration, middleware: readonly WorkerMiddleware[]): Promise<Outcome> {
    try {
      const run = (): Promise<unknown> =>
        runMiddleware(middleware, this as ActiveJob, () => this.#callHandler(registration));
      return this.#toSuccess(await runningJob.run(this.id, run));
    } catch (error) {
      // The handler might have blocked the event loop past its time limit.
      this.#link.receivePending();
      return this.#toFailure(error);
    }
  }

  /** Returns the attempt's outcome, which is the handler's only if no step has ended the run. */
  async #concludeRun(run: WorkflowRun, handlerOutcome: Outcome): Promise<Outcome> {
    const { interruption } = run;
    run.end();
    if (!interruption && handlerOutcome.type === "success") return handlerOutcome;
    if (interruption) this.failureCause = interruption.cause;
    const outcome = interruption ? (interruption.outcome ?? this.#toFailure(interruption.cause)) : handlerOutcome;
    if (outcome.type === "suspension") return outcome;
    await run.drain();
    return outcome.type === "failure" ? { ...outcome, failedSteps: [...run.failedSteps] } : outcome;
  }

  #readPage<Page>(route: "inputs" | "replay", after: string | undefined): Promise<Page> {
    const path = withQuery(`/v1/jobs/${this.id}/${route}`, { lease: this.lease, after });
    return this.#client.api.sendPatiently(new Call("GET", path), this.signal);
  }

  async #callHandler({ definition: { schema }, handler }: Registration): Promise<unknown> {
    if (!schema) return handler(this.payload, this);
    const original = this.payload;
    this.payload = await parsePayload(schema, original).catch((error: unknown) => {
      throw hasCode(error, "invalid") ? new PermanentError(error.message) : error;
    });
    try {
      return await handler(this.payload, this);
    } finally {
      // Middleware can call `next` again, and a schema cannot parse its own output.
      this.payload = original;
    }
  }

  /** A result that cannot be encoded is a permanent failure, because a retry would repeat the work and fail again. */
  #toSuccess(result: unknown): Outcome {
    try {
      return { type: "success", resultJson: encodeJson(result, "result") };
    } catch (error) {
      this.failureCause = error;
      return { type: "failure", reason: "invalid_result", error: describeFailure(error), retryable: false };
    }
  }

  #toFailure(error: unknown): Outcome {
    this.failureCause = error;
    const timedOut = this.#abortReason?.cause === "timeout";
    if (error instanceof Snooze) {
      if (timedOut) return { type: "failure", reason: "time", error: LATE_SNOOZE_ERROR, retryable: true };
      return { type: "release", cause: "snoozed", delayMs: error.delayMs, limit: error.limit };
    }
    const reason = timedOut ? "time" : "error";
    const failure = { type: "failure", reason, error: describeFailure(error), retryable: true } as const;
    if (error instanceof PermanentError || error instanceof StepFailedError) return { ...failure, retryable: false };
    if (error instanceof RetryError) return { ...failure, delayMs: error.delayMs };
    // Libraries wrap an abort in errors of their own, so any other error after an abort is attributed to the abort.
    return this.#abortReason && !timedOut ? { type: "release", cause: "interrupted" } : failure;
  }

  #sendJson(type: keyof typeof MAX_BYTES, value: unknown): void {
    const json = encodeJson(value, type);
    if (Buffer.byteLength(json) > MAX_BYTES[type]) {
      const message = `cannot save the ${type}: its JSON exceeds ${MAX_BYTES[type]} bytes; store large data elsewhere`;
      throw new RaftqError("too_large", message, { details: { field: type } });
    }
    if (!this.#finished) this.#link.send({ type, slot: this.#slot, json });
  }
}
