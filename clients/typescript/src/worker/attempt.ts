/** Runs one attempt of a job on the application's thread, and converts the handler's behavior into an outcome. */

import { format } from "node:util";
import { type JobDefinition, parsePayload } from "../definition.js";
import { hasCode, RaftqError } from "../errors.js";
import { encodeJson } from "../json.js";
import { runMiddleware } from "../middleware.js";
import type { Grant } from "../wire.js";
import type { ActiveJob, Handler, WorkerMiddleware } from "./handler.js";
import { type AbortCause, JobAbortedError, PermanentError, RetryError, Snooze } from "./outcomes.js";
import type { Outcome, SessionMessage } from "./protocol.js";
import { describeError, truncate } from "./text.js";

const MAX_BYTES = { progress: 4 * 1024, checkpoint: 256 * 1024 };
const LATE_SNOOZE_ERROR = "cannot snooze the job: it exceeded its time limit";

export interface Registration {
  definition: JobDefinition;
  handler: Handler<unknown, unknown>;
}

/** An attempt's connection to the lease keeper. Both methods work while the event loop is blocked. */
export interface KeeperLink {
  send(message: SessionMessage): void;
  receivePending(): void;
}

export class Attempt implements ActiveJob {
  readonly id: number;
  readonly kind: string;
  readonly queue: string;
  readonly name: string | null;
  payload: unknown;
  readonly meta: Record<string, unknown>;
  readonly failures: number | null;
  readonly retries: number | null;
  readonly scheduledAt: Date | null;
  readonly tenant: string | null;
  readonly lease: number;
  readonly checkpoint: unknown;
  /** The value that caused a `failure` outcome. */
  failureCause: unknown;
  readonly #slot: number;
  readonly #link: KeeperLink;
  /** Created on first use, because a signal costs more than the rest of a short job. */
  #controller: AbortController | undefined;
  #abortReason: JobAbortedError | undefined;
  #finished = false;

  constructor(
    slot: number,
    { job, op, lease }: Grant,
    readonly attempt: number,
    link: KeeperLink,
  ) {
    this.id = job.id;
    this.kind = op.kind;
    this.queue = job.queue;
    this.name = job.name;
    this.payload = op.args ?? null;
    this.meta = job.meta ?? {};
    this.failures = job.failures ?? null;
    this.retries = job.retries ?? null;
    this.scheduledAt = job.scheduled_at === undefined ? null : new Date(job.scheduled_at);
    this.tenant = job.tenant ?? null;
    this.lease = lease;
    this.checkpoint = job.checkpoint ?? null;
    this.#slot = slot;
    this.#link = link;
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

  abort(cause: AbortCause): void {
    this.#abortReason ??= new JobAbortedError(cause);
    this.#controller?.abort(this.#abortReason);
  }

  /** Never rejects. A job that was aborted while waiting for the event loop is released without running. */
  async execute(registration: Registration | undefined, middleware: readonly WorkerMiddleware[]): Promise<Outcome> {
    if (this.#abortReason || !registration) return { type: "release", cause: "unstarted" };
    try {
      return this.#toSuccess(await runMiddleware(middleware, this as ActiveJob, () => this.#callHandler(registration)));
    } catch (error) {
      this.failureCause = error;
      // The handler might have blocked the event loop past its time limit.
      this.#link.receivePending();
      return this.#toFailure(error);
    } finally {
      this.#finished = true;
    }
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
      return { type: "failure", reason: "invalid_result", error: describeError(error), retryable: false };
    }
  }

  #toFailure(error: unknown): Outcome {
    const timedOut = this.#abortReason?.cause === "timeout";
    if (error instanceof Snooze) {
      if (timedOut) return { type: "failure", reason: "time", error: LATE_SNOOZE_ERROR, retryable: true };
      return { type: "release", cause: "snoozed", delayMs: error.delayMs, limit: error.limit };
    }
    const reason = timedOut ? "time" : "error";
    const failure = { type: "failure", reason, error: describeError(error), retryable: true } as const;
    if (error instanceof PermanentError) return { ...failure, retryable: false };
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
