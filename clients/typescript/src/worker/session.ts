/** One run of a worker, on the application's thread: starts handlers, passes on their outcomes, and shuts down. */

import { MessageChannel, type MessagePort, receiveMessageOnPort } from "node:worker_threads";
import type { Backend } from "../backend.js";
import { afterBatch, scheduleBatch } from "../callbacks.js";
import { messageOf, RaftqError } from "../errors.js";
import { copyJson } from "../json.js";
import { pause } from "../signals.js";
import { afterCurrentTurn, monotonicNow, setImmediate } from "../timers.js";
import { errorFromWire } from "../wire.js";
import { originalErrorOf } from "../workflow/errors.js";
import { HistoryCache } from "../workflow/history.js";
import { outsideHandler } from "../scope.js";
import { Attempt, type AttemptSession, type ClientServices, type Registration } from "./attempt.js";
import { FailureHooks } from "./failure-hooks.js";
import type { FailureListener, WorkerMiddleware } from "./handler.js";
import { Handoff } from "./handoff.js";
import { JobAbortedError } from "./outcomes.js";
import type { FailureOutcome, KeeperMessage, KeeperSettings, RunMessage, SessionMessage } from "./protocol.js";
import { Slots } from "./slots.js";

export interface SessionSettings {
  keeper: KeeperSettings;
  client: ClientServices;
  registrations: ReadonlyMap<string, Registration>;
  middleware: readonly WorkerMiddleware[];
  graceMs: number;
  abortTimeoutMs: number;
  pendingWorkTimeoutMs: number;
  historyCacheBytes: number;
  onReady: (() => void) | undefined;
  onError: (error: RaftqError) => void;
  onFailed: FailureListener;
}

interface RunningJob {
  attempt: Attempt;
  gracePeriodMs: number;
  finished: Promise<void>;
  /** The failure that was announced while the handler was still running. */
  overdue?: FailureOutcome;
}

export class Session implements AttemptSession {
  readonly histories: HistoryCache;
  readonly failureHooks = new FailureHooks();
  readonly slots: Slots;
  readonly patientJobs = new Map<number, number>();
  readonly #channel = new MessageChannel();
  readonly #port: MessagePort = this.#channel.port1;
  readonly #handoff: Handoff;
  /** The jobs that have arrived and wait for the event loop, by slot. */
  readonly #waiting = new Map<number, Attempt>();
  /** The jobs that have started and have no outcome yet, by slot. */
  readonly #running = new Map<number, RunningJob>();
  /** Aborts when a shutdown has no job left to wait for. */
  readonly #drained = new AbortController();
  #outbox: SessionMessage[] = [];
  #phase: "working" | "draining" | "aborting" = "working";
  #graceEndsAt = 0;
  #keeperStopped = false;
  #fatalError: RaftqError | undefined;

  constructor(readonly settings: SessionSettings) {
    this.histories = new HistoryCache(settings.historyCacheBytes);
    this.slots = new Slots(settings.keeper.concurrency, (message) => this.send(message));
    this.#handoff = new Handoff(settings.keeper.handoff);
  }

  get isStopping(): boolean {
    return this.#phase !== "working";
  }

  get contendedQueues(): string | undefined {
    const { concurrency, queues } = this.settings.keeper;
    return this.#running.size + this.#waiting.size - this.slots.lentCount < concurrency ? undefined : queues.join(",");
  }

  async run(backend: Backend): Promise<void> {
    this.#port.on("message", (messages: KeeperMessage[]) => this.#receive(messages));
    try {
      await backend.runKeeper(this.settings.keeper, this.#channel.port2);
      this.receivePending();
    } catch (cause) {
      const message = `cannot run the worker's lease thread: ${messageOf(cause)}; check the process's limits on threads, memory and open files`;
      this.#fatalError = new RaftqError("internal", message, { cause });
    } finally {
      this.#abortAll("lost");
      this.#drained.abort();
      this.#port.close();
    }

    await this.#awaitFailureHooks();
    if (this.#fatalError) throw this.#fatalError;
  }

  stop(): void {
    if (this.#phase !== "working") return;
    this.#phase = "draining";
    this.#graceEndsAt = monotonicNow() + this.settings.graceMs;
    for (const { attempt } of this.#running.values()) attempt.onStopping();
    outsideHandler(() => void this.#shutDown());
  }

  send(message: SessionMessage): void {
    const isFirst = this.#outbox.push(message) === 1;
    // Like outcomes, the steps from one turn of the event loop share a message. Other messages cannot wait, because their
    // handler might block the event loop next.
    if (message.type !== "record") this.#flush();
    else if (isFirst) afterCurrentTurn(() => this.#flush());
  }

  receivePending(): void {
    for (let entry; (entry = receiveMessageOnPort(this.#port));) {
      const messages = entry.message as KeeperMessage[];
      outsideHandler(() => this.#receive(messages));
    }
  }

  async #shutDown(): Promise<void> {
    const { signal } = this.#drained;
    this.send({ type: "stop" });
    await pause(this.settings.graceMs, signal);

    this.#abortAll("shutdown");
    await Promise.all(
      [...this.#running.values()].map(({ gracePeriodMs, finished }) =>
        Promise.race([finished, pause(Math.max(this.settings.abortTimeoutMs, gracePeriodMs), signal)]),
      ),
    );

    this.#drained.abort();
    this.send({ type: "close", abandoned: [...this.#running.keys()] });
    for (const { attempt } of this.#running.values()) {
      const message = `cannot release job ${attempt.id}: its handler is still running; pass job.signal to slow operations`;
      this.warn(new RaftqError("timeout", message));
    }
  }

  async #awaitFailureHooks(): Promise<void> {
    const timeoutMs = Math.max(this.#graceEndsAt - monotonicNow(), this.settings.abortTimeoutMs);
    if (await this.failureHooks.wait(timeoutMs)) return;
    this.warn(new RaftqError("timeout", "cannot wait any longer for onFailed: the worker is stopping; raise graceMs"));
  }

  /** No further handler starts after this call. */
  #abortAll(cause: "lost" | "shutdown"): void {
    this.#phase = "aborting";
    for (const { attempt } of this.#running.values()) attempt.abort(cause);
  }

  /** `throwIfAborted` calls this method inside a handler, so starts and pongs are left to the event loop. */
  #receive(messages: KeeperMessage[]): void {
    const starts: (() => void)[] = [];
    for (const message of messages) {
      if (message.type === "run") {
        // Under Jest, messages consist of objects from outside the test's sandbox.
        const grant = Object.getPrototypeOf(message) === Object.prototype ? message.grant : copyJson(message.grant);
        const attempt = new Attempt({ ...message, grant }, this);
        this.#waiting.set(message.slot, attempt);
        starts.push(() => this.#start(message, attempt));
      } else if (message.type === "abort") {
        (this.#running.get(message.slot)?.attempt ?? this.#waiting.get(message.slot))?.abort(message.cause);
      } else if (message.type === "recall") {
        (this.#running.get(message.slot)?.attempt ?? this.#waiting.get(message.slot))?.onRecalled();
      } else if (message.type === "recorded") {
        this.#running.get(message.slot)?.attempt.onRecorded(message.result);
      } else if (message.type === "overdue") {
        this.#failOverdue(message.slot);
      } else if (message.type === "failed") {
        const attempt = new Attempt(message, this);
        void this.#announceFailure(attempt, errorFromWire(message.cause), message.failure);
      } else if (message.type === "ping") {
        setImmediate(() => this.send({ type: "pong" }));
      } else if (message.type === "exit") {
        process.exit(1);
      } else if (message.type === "ready") {
        void Promise.resolve().then(this.settings.onReady);
      } else if (message.type === "members") {
        this.settings.client.api.transport.learnMembers?.(message.members, message.cluster);
      } else if (message.type === "stopped") {
        this.#keeperStopped = true;
        this.#checkDrained();
      } else if (message.type === "warning") {
        this.warn(errorFromWire(message.error));
      } else {
        this.#fatalError = errorFromWire(message.error);
        this.stop();
      }
    }

    // A handler that blocks after an `await`, such as that of its schema, must leave the later jobs unstarted.
    if (starts.length > 0) scheduleBatch([() => this.#flush(), ...starts]);
  }

  #start({ slot, ticket, grant }: RunMessage, attempt: Attempt): void {
    // The previous handler might have blocked the event loop until this job was canceled or lost.
    this.receivePending();
    if (this.#handoff.accept(ticket)) {
      // An attempt that is aborted before its start returns its job to the cluster.
      if (this.isStopping || !this.slots.occupy(slot)) attempt.abort("shutdown");
      const finished = this.#execute(slot, attempt);
      this.#running.set(slot, { attempt, gracePeriodMs: grant.job.grace_ms ?? 0, finished });
    }
    this.#waiting.delete(slot);
    this.#checkDrained();
  }

  async #execute(slot: number, attempt: Attempt): Promise<void> {
    const handlerOutcome = await attempt.execute(
      this.settings.registrations.get(attempt.kind),
      this.settings.middleware,
    );
    const overdue = this.#running.get(slot)?.overdue;
    const outcome = attempt.withReceipt(overdue ?? handlerOutcome);

    this.#running.delete(slot);
    this.slots.vacate(slot);

    // Outcomes from the same batch of callbacks share a message, and therefore a request.
    const isFirst = this.#outbox.push({ type: "outcome", slot, outcome }) === 1;
    if (isFirst) afterBatch(() => this.#flush());
    this.#checkDrained();
    if (!overdue && handlerOutcome.type === "failure")
      void this.#announceFailure(attempt, attempt.failureCause, handlerOutcome);
  }

  /** The handler might never return, so the application hears of the failure now. */
  #failOverdue(slot: number): void {
    const job = this.#running.get(slot);
    if (!job) return;
    const error = new JobAbortedError("timeout");
    job.overdue = { type: "failure", reason: "time", error: error.message, retryable: true };
    void this.#announceFailure(job.attempt, error, job.overdue);
  }

  async #announceFailure(attempt: Attempt, error: unknown, failure: FailureOutcome): Promise<void> {
    const facts = { reason: failure.reason, isFinal: attempt.isFinalFailure(failure) };
    try {
      await this.failureHooks.run(() => this.settings.onFailed(originalErrorOf(error), attempt, facts));
    } catch (cause) {
      this.warn(
        new RaftqError("internal", `cannot run onFailed for job ${attempt.id}: ${messageOf(cause)}`, { cause }),
      );
    }
  }

  #flush(): void {
    if (this.#outbox.length > 0) this.#port.postMessage(this.#outbox);
    this.#outbox = [];
  }

  #checkDrained(): void {
    if (this.#keeperStopped && this.#waiting.size + this.#running.size === 0) this.#drained.abort();
  }

  /** The callback runs separately, so that an exception in the callback cannot drop the remaining messages. */
  warn(error: RaftqError): void {
    void Promise.resolve().then(() => this.settings.onError(error));
  }
}
