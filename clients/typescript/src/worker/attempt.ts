/** Runs one attempt of a job on the application's thread, and converts the handler's behavior into an outcome. */

import { format } from "node:util";
import type { Api } from "../api.js";
import { type JobDefinition, parseDecodedPayload } from "../definition.js";
import { hasCode, RaftqError } from "../errors.js";
import { checkStorable, encodeJson, toWellFormedJson } from "../json.js";
import { runMiddleware } from "../middleware.js";
import { withQuery } from "../request.js";
import { type JobOutcome, readOutcomes } from "../results.js";
import { Sender } from "../sender.js";
import type { Submitter } from "../submit/submitter.js";
import { monotonicNow } from "../timers.js";
import { Call } from "../transport/call.js";
import { invalid } from "../validate.js";
import type { Grant, WireStepPage } from "../wire.js";
import { EmittedValues } from "../workflow/emitted.js";
import { hasRequest } from "../workflow/encode.js";
import { isCausedBy, RunEndedError, StepFailedError } from "../workflow/errors.js";
import type { ReplayQuery } from "../workflow/follower.js";
import { type HistoryCache, readPages, StepHistory } from "../workflow/history.js";
import type { WorkflowHost } from "../workflow/host.js";
import { OutsideWork } from "../workflow/outside-work.js";
import { WorkflowRun } from "../workflow/run.js";
import { HandlerScope } from "../workflow/unwinding.js";
import { runAs, scope } from "../scope.js";
import type { ActiveJob, Handler, WorkerMiddleware } from "./handler.js";
import {
  type AbortCause,
  invalidatesResult,
  JobAbortedError,
  PermanentError,
  reasonOf,
  RetryError,
  Snooze,
  StepTimeoutError,
} from "./outcomes.js";
import type { AttemptData, FailureOutcome, Outcome, RecordResult, SessionMessage } from "./protocol.js";
import type { Slots } from "./slots.js";
import { describeError, summarizeError, truncate } from "./text.js";

const MAX_BYTES = { progress: 4 * 1024, checkpoint: 256 * 1024, value: 64 * 1024 };
const LATE_SNOOZE_ERROR = "cannot snooze the job: it exceeded its time limit";
/** The reasons that a worker can report without making the cluster requeue the job. */
const REASONS_KEPT_BY_FINAL_RUN = ["time", "pending_work"];
/** Another worker can claim a resumed job, which then stays in the map. */
const MAX_PATIENT_JOBS = 10_000;
const ROUTES_WITHOUT_LEASE = { replay: "history", inputs: "dependencies" };
const UNSTARTED: Outcome = { type: "release", cause: "unstarted" };

export interface Registration {
  definition: JobDefinition;
  handler: Handler<unknown, unknown>;
  /** Unknown until a run has called a step, or has succeeded without one. Only a workflow is worth watching. */
  isWorkflow?: boolean;
}

/** What an attempt needs from its worker. `send` and `receivePending` work while the event loop is blocked. */
export interface AttemptSession {
  readonly settings: { client: ClientServices; pendingWorkTimeoutMs: number };
  readonly histories: HistoryCache;
  readonly slots: Slots;
  /** The jobs whose next run has to wait for work outside steps, oldest first, and for how many milliseconds. */
  readonly patientJobs: Map<number, number>;
  /** Whether attempts only compare their handlers with their histories, without a lease. */
  readonly isCheck?: boolean;
  readonly isStopping: boolean;
  /** The worker's queues, separated by commas, unless the worker has a free slot. */
  readonly contendedQueues: string | undefined;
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
  failures: number;
  readonly retries: number;
  readonly scheduledAt: Date;
  readonly tenant: string | null;
  readonly lease: number;
  readonly checkpoint: unknown;
  /** The value that caused a `failure` outcome. */
  failureCause: unknown;
  readonly #slot: number;
  readonly #grant: Grant;
  readonly #session: AttemptSession;
  readonly #scope = new HandlerScope(() => this.#onSubmission());
  readonly #work = new OutsideWork(this.#scope);
  readonly #grantedAt = monotonicNow();
  #timeLimitStartedAt = this.#grantedAt;
  #isRecalled = false;
  #hasSubmitted = false;
  #registration: Registration | undefined;
  #history: StepHistory | undefined;
  /** Created by the first step, unless the job already has steps. */
  #run: WorkflowRun | undefined;
  #emitted: EmittedValues | undefined;
  #abandonHandler: ((outcome: Outcome) => void) | undefined;
  /** Created on first use, because a signal costs more than the rest of a short job. */
  #controller: AbortController | undefined;
  #abortReason: JobAbortedError | undefined;
  #finished = false;

  constructor({ slot, grant, attempt }: AttemptData, session: AttemptSession) {
    const { job, op, lease } = grant;
    this.id = job.id;
    this.kind = op.kind;
    this.queue = job.queue;
    this.name = job.name;
    this.payload = op.args ?? null;
    this.meta = job.meta ?? {};
    this.attempt = attempt;
    this.failures = job.failures;
    this.retries = job.retries;
    this.scheduledAt = new Date(job.scheduled_at);
    this.tenant = job.tenant ?? null;
    this.lease = lease;
    this.checkpoint = job.checkpoint ?? null;

    this.#slot = slot;
    this.#grant = grant;
    this.#session = session;
  }

  get signal(): AbortSignal {
    return this.#run?.currentAction?.signalWithin(this.#jobSignal) ?? this.#jobSignal;
  }

  get isReplaying(): boolean {
    return Boolean(this.#run?.passive ?? this.#run?.replay.isReplaying) && !this.#run?.currentAction;
  }

  // These are arrow functions so that handlers can destructure them.
  readonly throwIfAborted = (): void => {
    this.#session.receivePending();
    const reason = this.#abortReason ?? this.#run?.currentAction?.abortReason;
    if (reason) throw reason;
  };
  readonly progress = (value: unknown): void => {
    const json = encodeWithinLimit("progress", value);
    if (!this.#isUnwinding) this.#output({ type: "progress", slot: this.#slot, json });
  };
  readonly saveCheckpoint = (value: unknown): void => {
    this.#send({ type: "checkpoint", slot: this.#slot, json: encodeWithinLimit("checkpoint", value) });
  };
  readonly log = (...values: unknown[]): void => {
    this.#output({ type: "log", slot: this.#slot, text: truncate(format(...values)) });
  };
  readonly emit = (value: unknown): void => {
    const valueJson = encodeWithinLimit("value", value);
    const action = this.#run?.currentAction;
    // A step that has timed out or lost a race must not mix its values with those of its successor.
    if (action?.abortReason && !action.isRunning) return;
    if (!action) return this.#isUnwinding ? undefined : this.#emittedValues.add(valueJson);
    this.#emitted?.flush();
    this.#sendValue(`{"value":${valueJson},"step":${JSON.stringify(action.name)}}`);
  };
  readonly step: ActiveJob["step"] = (name, action, options = {}) =>
    this.#workflow.calls.step(name, action, options) as never;
  readonly race: ActiveJob["race"] = (steps) => this.#workflow.race(steps) as never;
  readonly all: ActiveJob["all"] = (name, requests, options = {}) =>
    this.#workflow.calls.all(name, requests, options) as never;
  readonly child: ActiveJob["child"] = (name, request, options = {}) =>
    this.#workflow.calls.child(name, request, options) as never;
  readonly sleep: ActiveJob["sleep"] = (name, ms, options: object = {}) =>
    this.#workflow.calls.sleep(name, ms, options) as never;
  readonly waitFor: ActiveJob["waitFor"] = (name, options = {}) => this.#workflow.calls.waitFor(name, options) as never;
  readonly changed: ActiveJob["changed"] = (name) => this.#workflow.calls.changed(name) as never;
  readonly continueAs: ActiveJob["continueAs"] = (request) => this.#workflow.continueAs(request) as never;
  readonly inputs = async <Result>(): Promise<JobOutcome<Result>[]> => {
    const outcomes: JobOutcome<Result>[] = [];
    for await (const outcome of readOutcomes<Result>((after) => this.#read("inputs", { after })))
      outcomes.push(outcome);
    return outcomes;
  };

  abort(cause: AbortCause): void {
    this.#abortReason ??= new JobAbortedError(cause);
    this.#controller?.abort(this.#abortReason);
    this.#run?.onAborted(this.#abortReason);
  }

  onStopping(): void {
    this.#run?.scheduler.scheduleTurn();
  }

  onRecalled(): void {
    this.#isRecalled = true;
    this.onStopping();
  }

  /** Without a receipt, the cluster would assume that the handler has read every signal. */
  withReceipt(outcome: Outcome): Outcome {
    const isFinish = outcome.type !== "release" && outcome.type !== "suspension";
    if (!isFinish || !(this.#grant.job.steps || this.#run)) return outcome;
    const receipt = this.#run?.finalReceipt(outcome.type === "failure") ?? {};
    return Object.assign({}, outcome, { receipt });
  }

  onRecorded({ error, steps, failures = 0 }: RecordResult): void {
    if (!error) this.failures = failures;
    this.#run?.onRecorded(error, steps);
  }

  /** Whether the job does not run again after this failure. */
  isFinalFailure({ retryable, raisedByHandler }: FailureOutcome): boolean {
    if (!retryable) return true;
    if (this.failures < (this.#run?.actions.ownRetries ?? this.retries)) return false;
    return raisedByHandler === true || !this.#run?.earnsFinalRun;
  }

  /** Never rejects. A job that was aborted before its handler could start is released without running. */
  async execute(registration: Registration | undefined, middleware: readonly WorkerMiddleware[]): Promise<Outcome> {
    const { steps, final_run } = this.#grant.job;
    const { backoffs, started, undoing } = this.#grant.replay;
    const sender = new Sender(this.id);
    this.#registration = registration;
    try {
      if (steps) this.#history = await this.#readHistory(steps);
      if (this.#abortReason || !registration) return UNSTARTED;
      if (steps || final_run || backoffs?.length || started?.length || undoing) this.#run = this.#workflow;
      this.#work.isWatchedFromStart = registration.isWorkflow !== false;

      const handlerOutcome = await new Promise<Outcome>((resolve) => {
        this.#abandonHandler = resolve;
        const run = (): Promise<unknown> =>
          runMiddleware(middleware, this as ActiveJob, () => this.#callHandler(registration));
        const result = scope.run({ sender, owner: undefined, isCheck: this.#session.isCheck }, run);
        const passive = this.#run?.passive;
        if (passive) this.#scope.catchRejections(() => undefined);
        if (passive) passive.watch(result);
        else void this.#toOutcome(result).then(resolve);
      });

      if (!this.#run) this.#emitted?.flush();
      if (!this.#run && handlerOutcome.type === "success") registration.isWorkflow ??= false;
      const outcome = this.#run ? await this.#concludeRun(this.#run, handlerOutcome) : this.#markRaised(handlerOutcome);

      const hasSucceeded = outcome.type === "success" || outcome.type === "continuation";
      const mightRunAgain = outcome.type === "failure" ? !this.isFinalFailure(outcome) : !hasSucceeded;
      if (this.#history && mightRunAgain) this.#session.histories.put(this.id, this.#history);
      return outcome;
    } catch (error) {
      return this.#abortReason || hasCode(error, "stale_lease", "not_found") ? UNSTARTED : this.#toFailure(error);
    } finally {
      const submissions = sender.end();
      if (submissions) await submissions;
      this.#finished = true;
    }
  }

  /** Whether the caller is code outside steps that runs only because a step has ended the run, or to supply undos. */
  get #isUnwinding(): boolean {
    const { interruption, passive, currentAction } = this.#run ?? {};
    return Boolean(passive ?? (interruption && !interruption.continuation)) && !currentAction;
  }

  get #emittedValues(): EmittedValues {
    return (this.#emitted ??= new EmittedValues(this.#grant.replay, (json) => this.#sendValue(json)));
  }

  get #jobSignal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#abortReason) this.#controller.abort(this.#abortReason);
    return this.#controller.signal;
  }

  get #workflow(): WorkflowRun {
    if (this.#run) return this.#run;

    const host = this.#createHost();
    if (this.#registration) this.#registration.isWorkflow = true;
    this.#run = new WorkflowRun(host, (this.#history ??= new StepHistory()));
    if (this.#finished) this.#run.end();
    return this.#run;
  }

  #createHost(): WorkflowHost {
    const session = this.#session;
    const slot = this.#slot;
    const patienceMs = session.patientJobs.get(this.id);
    session.patientJobs.delete(this.id);
    return {
      grant: this.#grant,
      grantedAt: this.#grantedAt,
      pendingWorkTimeoutMs: session.settings.pendingWorkTimeoutMs,
      patienceMs,
      work: this.#work,
      scope: this.#scope,
      session,
      slot,
      readReplay: (query, signal) => this.#read("replay", query, signal),
      emitted: this.#emittedValues,
      failures: () => this.failures,
      hasSubmitted: () => this.#hasSubmitted,
      abortReason: () => {
        session.receivePending();
        return this.#abortReason;
      },
      isStopping: () => session.isStopping || this.#isRecalled,
      isRecalled: () => this.#isRecalled,
      encodeJobs: (requests) => session.settings.client.submitter.prepareChildren(requests),
      restartTimeLimit: () => {
        this.#timeLimitStartedAt = monotonicNow();
        if (this.#grant.op.timeout_ms) session.send({ type: "restart_time_limit", slot });
      },
      timesOutAt: () => this.#timeLimitStartedAt + (this.#grant.op.timeout_ms ?? Infinity),
      resumePatiently: (ms) => this.#resumePatiently(ms),
      log: (text) => this.#send({ type: "log", slot, text: truncate(text) }),
      abandonHandler: () => this.#abandonHandler?.({ type: "release", cause: "interrupted" }),
    };
  }

  #onSubmission(): void {
    this.#run?.checkSubmission();
    this.#hasSubmitted = true;
  }

  #resumePatiently(patienceMs: number): void {
    const outcome = this.#run?.interruption?.outcome;
    if (outcome?.type !== "suspension") return;

    const { patientJobs } = this.#session;
    patientJobs.set(this.id, patienceMs);
    const [oldest = this.id] = patientJobs.keys();
    if (patientJobs.size > MAX_PATIENT_JOBS) patientJobs.delete(oldest);

    // A diverged job runs again after its backoff.
    if (outcome.diverged) return;
    // The suspension is sent only when the handler has ended, but a branch can outlive the handler.
    if (this.#finished) this.#session.send({ type: "resume", slot: this.#slot, job: this.id, lease: this.lease });
    else outcome.resume = true;
  }

  /** Reads only the changes if the grant's page is incomplete and this worker has run the job before. */
  async #readHistory(granted: WireStepPage): Promise<StepHistory> {
    const cached = this.#session.histories.take(this.id);
    const history = granted.next && cached ? cached : new StepHistory();
    const since = history.version;
    const first = history === cached ? await this.#read<WireStepPage>("replay", { since }) : granted;
    history.apply(await readPages(first, (after) => this.#read("replay", { since, after })));
    if (cached && cached !== history) history.keepOriginalErrorsOf(cached);
    return history;
  }

  async #toOutcome(handlerResult: Promise<unknown>): Promise<Outcome> {
    try {
      const result = await handlerResult;
      this.#session.receivePending();
      return invalidatesResult(this.#abortReason) ? this.#toFailure(this.#abortReason) : this.#toSuccess(result);
    } catch (error) {
      // The handler might have blocked the event loop past its time limit.
      this.#session.receivePending();
      return this.#toFailure(error);
    }
  }

  /** Returns the attempt's outcome, which is the handler's only if no step has ended the run. */
  async #concludeRun(run: WorkflowRun, handlerOutcome: Outcome): Promise<Outcome> {
    if (run.interruption?.isUncaught) handlerOutcome = this.#toFailure(run.interruption.cause);
    const stepFailed =
      (!run.interruption || run.interruption.isUncaught === true) && isCausedBy(StepFailedError, this.failureCause);
    if (stepFailed) run.checkHistory();
    else if (!run.interruption && handlerOutcome.type === "success") run.checkSuccess("finish the job");
    else if (!isCausedBy(RunEndedError, this.failureCause)) run.suspension.onLateProgress();

    const { interruption } = run;
    if (!(interruption?.outcome && "diverged" in interruption.outcome)) this.#emitted?.flush();
    if (interruption?.continuation) return this.#concludeContinuation(run, interruption.continuation);

    run.end();
    if (!interruption && handlerOutcome.type === "success") {
      await run.commitAbandonments();
      return handlerOutcome;
    }

    if (interruption) this.failureCause = interruption.cause;
    const outcome =
      interruption && !interruption.isUncaught
        ? (interruption.outcome ?? this.#toFailure(interruption.cause))
        : this.#markRaised(handlerOutcome);
    if (outcome.type !== "suspension") await run.commitRunningSteps();
    if (outcome.type !== "failure") return outcome;
    return { ...outcome, failedSteps: [...run.failedSteps], stepFailed, undos: run.takeNewUndos() };
  }

  async #concludeContinuation(run: WorkflowRun, spec: Promise<string>): Promise<Outcome> {
    await run.commitAbandonments();
    try {
      return { type: "continuation", specJson: await spec };
    } catch (error) {
      if (!hasCode(error, "invalid", "too_large")) return this.#toFailure(error);
      return this.#toFailure(new PermanentError(`cannot continue as a new job: ${error.message}`));
    }
  }

  /** Only an error that an abort has caused can earn a final run. */
  #markRaised(outcome: Outcome): Outcome {
    if (outcome.type !== "failure") return outcome;
    // An abort causes neither a permanent error nor the stored failure of a step.
    const isRaised = !this.#abortReason || !outcome.retryable;
    return isRaised ? { ...outcome, raisedByHandler: true } : outcome;
  }

  #read<Page>(route: "inputs" | "replay", query: ReplayQuery, signal = this.#jobSignal): Promise<Page> {
    const path = this.#session.isCheck
      ? withQuery(`/v1/jobs/${this.id}/${ROUTES_WITHOUT_LEASE[route]}`, { ...query })
      : withQuery(`/v1/jobs/${this.id}/${route}`, { lease: this.lease, ...query });
    const call = new Call("GET", path, { waitMs: query.wait_ms ?? 0 });
    return this.#session.settings.client.api.sendPatiently(call, signal);
  }

  async #callHandler({ definition: { schema }, handler }: Registration): Promise<unknown> {
    const call = async (): Promise<unknown> => {
      if (this.#work.isWatchedFromStart) this.#work.beginTurn();
      const result = await runAs(this.#scope, () => handler(this.payload, this));
      if (this.#run) await this.#run.leftovers.receive();
      return result;
    };
    // Middleware can start a timer right after it has called `next`, and that timer is not the handler's work.
    if (this.#work.isWatchedFromStart) await Promise.resolve();

    if (!schema) return call();
    const original = this.payload;
    this.payload = await parseDecodedPayload(schema, original).catch((error: unknown) => {
      throw hasCode(error, "invalid") ? new PermanentError(error.message) : error;
    });
    try {
      return await call();
    } finally {
      // Middleware can call `next` again, and a schema cannot parse its own output.
      this.payload = original;
    }
  }

  /** A result that cannot be encoded is a permanent failure, because a retry would repeat the work and fail again. */
  #toSuccess(result: unknown): Outcome {
    try {
      if (hasRequest(result)) throw invalid("result", "a request runs nothing; pass it to job.continueAs or submitAll");
      return { type: "success", resultJson: encodeJson(result, "result") };
    } catch (error) {
      this.failureCause = error;
      return { type: "failure", reason: "invalid_result", ...describeFailure(error), retryable: false };
    }
  }

  #toFailure(error: unknown): Outcome {
    this.failureCause = error;
    const timedOut = this.#abortReason?.cause === "timeout";
    if (error instanceof Snooze) {
      if (timedOut) return { type: "failure", reason: "time", error: LATE_SNOOZE_ERROR, retryable: true };
      return { type: "release", cause: "snoozed", delayMs: error.delayMs, limit: error.limit };
    }

    const reason = timedOut ? "time" : this.#reasonOf(error);
    const failure = { type: "failure", reason, ...describeFailure(error), retryable: true } as const;
    if (error instanceof PermanentError || isCausedBy(StepFailedError, error)) return { ...failure, retryable: false };
    if (error instanceof RetryError) return { ...failure, delayMs: error.delayMs };
    // Libraries wrap an abort in their own errors, so any other error after an abort is attributed to the abort.
    return this.#abortReason && !timedOut ? { type: "release", cause: "interrupted" } : failure;
  }

  /** A job that does not handle the failure of its final run keeps the original reason. */
  #reasonOf(error: unknown): string {
    const original = this.#grant.job.final_run?.reason;
    const isOriginal = error instanceof StepFailedError && error.reason === original;
    return isOriginal && REASONS_KEPT_BY_FINAL_RUN.includes(original) ? original : reasonOf(error);
  }

  #sendValue(json: string): void {
    this.#send({ type: "emit", slot: this.#slot, json });
  }

  #output(message: SessionMessage): void {
    if (!this.isReplaying) this.#send(message);
  }

  #send(message: SessionMessage): void {
    if (!this.#finished) this.#session.send(message);
  }
}

/** The stack of an error that the client has created would show only the client's own code. */
function describeFailure(thrown: unknown): Pick<FailureOutcome, "error" | "summary"> {
  const summary = summarizeError(thrown);
  const isFromClient = [StepFailedError, StepTimeoutError].some((type) => thrown instanceof type);
  return { error: isFromClient ? summary : describeError(thrown), summary };
}

/** These values share a lease call, and the cluster would reject the whole call for one that it cannot store. */
function encodeWithinLimit(field: keyof typeof MAX_BYTES, value: unknown): string {
  const encoded = encodeJson(value, field);
  // Like a log line, progress is only for display, so a text that was cut inside an emoji must not fail the job.
  const json = field === "progress" ? toWellFormedJson(encoded) : encoded;
  checkStorable(json, field);
  if (Buffer.byteLength(json) <= MAX_BYTES[field]) return json;
  const message = `cannot save the ${field}: its JSON exceeds ${MAX_BYTES[field]} bytes; store large data elsewhere`;
  throw new RaftqError("too_large", message, { details: { field } });
}
