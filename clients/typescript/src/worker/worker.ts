/** The public worker API. `protocol.ts` describes the design. */

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import type { Backend } from "../backend.js";
import { JobDefinition } from "../definition.js";
import type { RaftqError } from "../errors.js";
import { onAbort } from "../signals.js";
import { checkOptionNames, checkRange, invalid, MAX_TIMER_MS } from "../validate.js";
import type { ClientServices, Registration } from "./attempt.js";
import type { ActiveJob, FailureFacts, FailureListener, Handler, WorkerMiddleware } from "./handler.js";
import { Handoff } from "./handoff.js";
import { Session, type SessionSettings } from "./session.js";
import { describeError } from "./text.js";

const OPTION_NAMES: readonly (keyof WorkerOptions)[] = [
  "concurrency",
  "queues",
  "name",
  "graceMs",
  "abortTimeoutMs",
  "leaseMs",
  "removeOnSuccess",
  "pendingWorkTimeoutMs",
  "historyCacheBytes",
  "contactTimeoutMs",
  "exitWhenStuckMs",
  "onReady",
  "onError",
  "onFailed",
];
const MAX_CONCURRENCY = 100_000;
const DEFAULT_GRACE_MS = 5_000;
const DEFAULT_PENDING_WORK_TIMEOUT_MS = 30_000;
const DEFAULT_HISTORY_CACHE_BYTES = 64 * 1024 * 1024;
const DEFAULT_CONTACT_TIMEOUT_MS = 30_000;
const CONSOLE_CODES = ["contact_lost", "contact_restored", "handler_stuck"];

export interface WorkerOptions {
  /** How many jobs run concurrently. Defaults to 1. */
  concurrency?: number | undefined;
  /** Defaults to the queues of the handled definitions. */
  queues?: readonly string[] | undefined;
  /** The start of the worker's ID in `raftq worker list`. Defaults to the host name and the process ID. */
  name?: string | undefined;
  /** How long running handlers can continue after a stop before their signals abort. Defaults to 5,000. */
  graceMs?: number | undefined;
  /** How long a stop then waits for an aborted handler, unless its job has a longer grace period. Defaults to 5,000. */
  abortTimeoutMs?: number | undefined;
  /** Overrides the lease duration of every job. */
  leaseMs?: number | undefined;
  /** Deletes each job when it succeeds, together with its result and log. */
  removeOnSuccess?: boolean | undefined;
  /** How long work outside steps can delay the suspension of a workflow. Defaults to 30,000. */
  pendingWorkTimeoutMs?: number | undefined;
  /** How much memory the steps of suspended workflows can use, so that a resumption reads only new steps. Defaults to 64 MiB. */
  historyCacheBytes?: number | undefined;
  /** How long an outage lasts before `onError` receives the code `contact_lost`. Defaults to 30,000. */
  contactTimeoutMs?: number | undefined;
  /**
   * Ends the process once handlers that ignore their signals have occupied all slots, or blocked the event loop, for this
   * long, so that its supervisor restarts it. By default, the worker only reports such handlers.
   */
  exitWhenStuckMs?: number | undefined;
  /** Called once per run, when the cluster has accepted the worker's first claim. Use it for a readiness probe. */
  onReady?: (() => void) | undefined;
  /** Receives the problems that the worker recovers from, such as an outage. Defaults to `process.emitWarning`. */
  onError?: ((error: RaftqError) => void) | undefined;
  /** Called once for each failed attempt, including one that will be retried. Defaults to a message on `console.error`. */
  onFailed?: FailureListener | undefined;
}

interface WorkerOwner {
  client: ClientServices;
  backend: Backend;
  runningWorkers: Set<Worker>;
}

export class Worker {
  /** The name in `raftq worker list`. A random suffix keeps the ID unique across containers. */
  readonly id: string;
  readonly #owner: WorkerOwner;
  readonly #options: WorkerOptions;
  readonly #registrations = new Map<string, Registration>();
  readonly #middleware: WorkerMiddleware[] = [];
  #current: { session: Session; finished: Promise<void> } | undefined;

  /** @internal */
  constructor(owner: WorkerOwner, options: WorkerOptions) {
    checkOptions(options);
    this.id = `${options.name ?? `${hostname()}-${process.pid}`}-${randomBytes(4).toString("hex")}`;
    this.#owner = owner;
    this.#options = options;
  }

  get running(): boolean {
    return this.#current !== undefined;
  }

  /** Sets the function that runs the jobs of one definition. The worker claims only jobs that have a handler. */
  handle<Payload, Result>(
    definition: JobDefinition<Payload, Result, unknown>,
    handler: Handler<NoInfer<Payload>, NoInfer<Result>>,
    ...options: never[]
  ): this {
    this.#checkNotRunning("register handlers before you call run()");
    const [option] = options.flatMap((extra) => Object.keys(extra ?? {}));
    if (option !== undefined) throw invalid(option, "unknown option; a handler has none");
    if (!(definition instanceof JobDefinition) || typeof handler !== "function") {
      throw invalid("handler", "expected a definition from defineJob() and a function");
    }
    if (this.#registrations.has(definition.kind)) {
      throw invalid(
        "handler",
        `the kind "${definition.kind}" already has a handler; give each definition its own kind`,
      );
    }
    this.#registrations.set(definition.kind, { definition, handler: handler as Handler<unknown, unknown> });
    return this;
  }

  /** Adds middleware around every handler. The first middleware is the outermost. */
  use(middleware: WorkerMiddleware): this {
    this.#checkNotRunning("add middleware before you call run()");
    this.#middleware.push(middleware);
    return this;
  }

  /**
   * Processes jobs until `signal` aborts or `stop` is called, and resolves after a graceful shutdown. The worker outlasts
   * outages. The promise rejects only for an error that retries cannot fix, such as a revoked token.
   */
  async run({ signal }: { signal?: AbortSignal | undefined } = {}): Promise<void> {
    const { client, backend, runningWorkers } = this.#owner;
    client.api.checkOpen();
    this.#checkNotRunning("call stop() first, or create another worker");
    if (this.#registrations.size === 0) throw invalid("worker", "it has no handlers; call handle() before run()");
    if (signal?.aborted) return;

    const session = new Session(this.#sessionSettings());
    const unsubscribe = onAbort(signal, () => session.stop());
    const finished = session.run(backend).finally(() => {
      unsubscribe();
      runningWorkers.delete(this);
      this.#current = undefined;
    });
    runningWorkers.add(this);
    this.#current = { session, finished };
    await finished;
  }

  /** Starts a graceful shutdown and waits for its end. Errors are reported by `run`. */
  async stop(): Promise<void> {
    this.#current?.session.failureHooks.ignoreCaller();
    this.#current?.session.stop();
    await this.#current?.finished.catch(() => undefined);
  }

  /** @internal */
  get settings(): SessionSettings {
    return this.#sessionSettings();
  }

  #checkNotRunning(advice: string): void {
    if (this.running) throw invalid("worker", `it is already running; ${advice}`);
  }

  #sessionSettings(): SessionSettings {
    const options = this.#options;
    const queues =
      options.queues ??
      [...this.#registrations.values()].map(({ definition }) => definition.defaults.queue ?? "default");
    return {
      keeper: {
        workerId: this.id,
        queues: [...new Set(queues)],
        kinds: [...this.#registrations.keys()],
        concurrency: options.concurrency ?? 1,
        leaseMs: options.leaseMs,
        removeOnSuccess: options.removeOnSuccess ?? false,
        timeoutMs: this.#owner.client.api.timeoutMs,
        contactTimeoutMs: options.contactTimeoutMs ?? DEFAULT_CONTACT_TIMEOUT_MS,
        exitWhenStuckMs: options.exitWhenStuckMs ?? Infinity,
        handoff: Handoff.allocate(),
      },
      client: this.#owner.client,
      registrations: this.#registrations,
      middleware: this.#middleware,
      graceMs: Math.min(options.graceMs ?? DEFAULT_GRACE_MS, MAX_TIMER_MS),
      abortTimeoutMs: Math.min(options.abortTimeoutMs ?? DEFAULT_GRACE_MS, MAX_TIMER_MS),
      pendingWorkTimeoutMs: options.pendingWorkTimeoutMs ?? DEFAULT_PENDING_WORK_TIMEOUT_MS,
      historyCacheBytes: options.historyCacheBytes ?? DEFAULT_HISTORY_CACHE_BYTES,
      onReady: options.onReady,
      onError: options.onError ?? logProblem,
      onFailed: options.onFailed ?? logFailure,
    };
  }
}

function logProblem(error: RaftqError): void {
  // Applications often suppress warnings, but must hear that a worker does nothing.
  if (CONSOLE_CODES.includes(error.code)) console.error("raftq: %s", error.message);
  else process.emitWarning(error);
}

function logFailure(error: unknown, { id, kind, attempt }: ActiveJob, facts: FailureFacts): void {
  const fields = { jobId: id, kind, attempt, ...facts };
  // A `%` in the error must not consume the fields as a format argument.
  const message = `raftq: job ${id} (${kind}) failed on attempt ${attempt}: ${describeError(error)}`;
  console.error(message.replaceAll("%", "%%"), fields);
}

function checkOptions(options: WorkerOptions): void {
  checkOptionNames(options, OPTION_NAMES);
  const { concurrency = 1, graceMs = 0, abortTimeoutMs = 0, queues } = options;
  checkRange("concurrency", concurrency, 1, MAX_CONCURRENCY);
  if (!Number.isInteger(concurrency)) throw invalid("concurrency", `expected an integer, but got ${concurrency}`);
  checkRange("graceMs", graceMs, 0, Infinity);
  checkRange("abortTimeoutMs", abortTimeoutMs, 0, Infinity);
  for (const name of ["pendingWorkTimeoutMs", "historyCacheBytes", "contactTimeoutMs", "exitWhenStuckMs"] as const) {
    checkRange(name, options[name] ?? 0, 0, Infinity);
  }
  if (queues !== undefined && (!Array.isArray(queues) || queues.length === 0)) {
    throw invalid("queues", 'expected a list of queues such as ["mail"]');
  }
}
