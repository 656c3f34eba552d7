/** One run of a worker, on the application's thread: starts handlers, passes on their outcomes, and shuts down. */

import { MessageChannel, type MessagePort, receiveMessageOnPort } from "node:worker_threads";
import type { Backend } from "../backend.js";
import { messageOf, RaftqError } from "../errors.js";
import { copyJson } from "../json.js";
import { pause } from "../signals.js";
import { afterCurrentTurn, setImmediate } from "../timers.js";
import { errorFromWire } from "../wire.js";
import { Attempt, type KeeperLink, type Registration } from "./attempt.js";
import type { FailureListener, WorkerMiddleware } from "./handler.js";
import type { KeeperMessage, KeeperSettings, SessionMessage } from "./protocol.js";

export interface SessionSettings {
  keeper: KeeperSettings;
  registrations: ReadonlyMap<string, Registration>;
  middleware: readonly WorkerMiddleware[];
  graceMs: number;
  abortTimeoutMs: number;
  onError: (error: RaftqError) => void;
  onFailed: FailureListener;
}

export class Session implements KeeperLink {
  readonly #channel = new MessageChannel();
  readonly #port: MessagePort = this.#channel.port1;
  /** The jobs that have arrived and have no outcome yet, by slot. */
  readonly #attempts = new Map<number, Attempt>();
  readonly #unstarted = new Map<number, Attempt>();
  /** Aborts when no attempt is left after a stop. */
  readonly #drained = new AbortController();
  #outbox: SessionMessage[] = [];
  #startScheduled = false;
  #stopping = false;
  #fatalError: RaftqError | undefined;

  constructor(private readonly settings: SessionSettings) {}

  async run(backend: Backend): Promise<void> {
    this.#port.on("message", (messages: KeeperMessage[]) => this.#receive(messages));
    try {
      await backend.runKeeper(this.settings.keeper, this.#channel.port2);
      this.receivePending();
    } catch (cause) {
      const message = `cannot run the worker's lease thread: ${messageOf(cause)}; check the process's limits on threads, memory and open files`;
      this.#fatalError = new RaftqError("internal", message, { cause });
    } finally {
      for (const attempt of this.#attempts.values()) attempt.abort("lost");
      this.#drained.abort();
      this.#port.close();
    }
    if (this.#fatalError) throw this.#fatalError;
  }

  stop(): void {
    if (this.#stopping) return;
    this.#stopping = true;
    void this.#shutDown();
  }

  send(message: SessionMessage): void {
    this.#outbox.push(message);
    this.#flush();
  }

  receivePending(): void {
    for (let entry; (entry = receiveMessageOnPort(this.#port));) this.#receive(entry.message as KeeperMessage[]);
  }

  async #shutDown(): Promise<void> {
    this.send({ type: "stop" });
    this.#checkDrained();
    await pause(this.settings.graceMs, this.#drained.signal);
    for (const attempt of this.#attempts.values()) attempt.abort("shutdown");
    await pause(this.settings.abortTimeoutMs, this.#drained.signal);
    this.send({ type: "close", abandoned: [...this.#attempts.keys()] });
    for (const { id } of this.#attempts.values()) {
      const message = `cannot release job ${id}: its handler is still running; pass job.signal to slow operations`;
      this.#warn(new RaftqError("timeout", message));
    }
  }

  #receive(messages: KeeperMessage[]): void {
    for (const message of messages) {
      if (message.type === "run") {
        // Under Jest, messages consist of objects from outside the test's sandbox.
        const grant = Object.getPrototypeOf(message) === Object.prototype ? message.grant : copyJson(message.grant);
        const attempt = new Attempt(message.slot, grant, message.attempt, this);
        this.#attempts.set(message.slot, attempt);
        this.#unstarted.set(message.slot, attempt);
      } else if (message.type === "abort") {
        this.#attempts.get(message.slot)?.abort(message.cause);
      } else if (message.type === "warning") {
        this.#warn(errorFromWire(message.error));
      } else {
        this.#fatalError = errorFromWire(message.error);
        this.stop();
      }
    }
    // This method can run inside a handler, through `throwIfAborted`, where no other handler must start.
    if (this.#unstarted.size > 0 && !this.#startScheduled) {
      this.#startScheduled = true;
      setImmediate(() => this.#startHandlers());
    }
  }

  #startHandlers(): void {
    this.#startScheduled = false;
    const batch = [...this.#unstarted];
    this.#unstarted.clear();
    this.#flush();
    for (const [slot, attempt] of batch) {
      // The previous handler might have blocked the event loop until this job was canceled or lost.
      this.receivePending();
      if (this.#stopping) attempt.abort("shutdown");
      void this.#execute(slot, attempt);
    }
  }

  async #execute(slot: number, attempt: Attempt): Promise<void> {
    const outcome = await attempt.execute(this.settings.registrations.get(attempt.kind), this.settings.middleware);
    this.#attempts.delete(slot);
    // Outcomes from the same turn of the event loop share a message, and therefore a request.
    if (this.#outbox.push({ type: "outcome", slot, outcome }) === 1) afterCurrentTurn(() => this.#flush());
    this.#checkDrained();
    if (outcome.type === "failure") await this.#announceFailure(attempt);
  }

  async #announceFailure(attempt: Attempt): Promise<void> {
    try {
      await this.settings.onFailed(attempt.failureCause, attempt);
    } catch (cause) {
      this.#warn(
        new RaftqError("internal", `cannot run onFailed for job ${attempt.id}: ${messageOf(cause)}`, { cause }),
      );
    }
  }

  #flush(): void {
    if (this.#outbox.length > 0) this.#port.postMessage(this.#outbox);
    this.#outbox = [];
  }

  #checkDrained(): void {
    if (this.#stopping && this.#attempts.size === 0) this.#drained.abort();
  }

  /** The callback runs separately, so that an exception in the callback cannot drop the remaining messages. */
  #warn(error: RaftqError): void {
    void Promise.resolve().then(() => this.settings.onError(error));
  }
}
