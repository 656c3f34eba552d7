/** The requests that a worker sends. */

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { onAbort, pause, withLinkedController } from "../signals.js";
import { monotonicNow } from "../timers.js";
import { Call, resultsOf, type Transport } from "../transport/call.js";
import type { ClaimResponse, Grant, LeaseResult, StopList } from "../wire.js";
import type { KeeperSettings } from "./protocol.js";
import type { StuckReport } from "./stuck.js";

/** Bounds how long a frozen leader can delay the next job or a stop request. */
const POLL_MS = 5_000;
/** A withdrawal can overtake its claim, so it is repeated. */
const WITHDRAWAL_INTERVAL_MS = 250;
const REGISTRATION_TTL_MS = 60_000;
const REGISTRATION_RETRY_MS = 5_000;
/** Cleanup is optional, so an outage must not delay a shutdown for long. */
const CLEANUP_TIMEOUT_MS = 2_000;
const RETRY_CODES = ["no_space", "unavailable"];

export interface Claimed {
  grants: Grant[];
  /** The `monotonicNow()` time from which the leases count. */
  grantedAt: number;
}

export interface LeasesRequest {
  items: string[];
  /** How many jobs to claim and start after the items are applied. */
  claimCount: number;
  /** `Infinity` retries until the cluster responds. */
  deadline: number;
  /** Without a deadline, how long to retry before the time limit of a try returns to `firstTryMs`. */
  roundMs: number;
  firstTryMs: number;
}

/** Receives the cause of an outage, once for each request. */
type OutageListener = (error: unknown) => void;

export class WorkerApi {
  readonly #host = hostname();
  readonly #workerPath: string;
  #hasClaimed = false;
  #stuckHandlers: StuckReport | undefined;
  /** Aborts when the registration has to change. */
  #registrationOutdated = new AbortController();

  /** `exiting` aborts every request except the registration. */
  constructor(
    private readonly transport: Transport,
    private readonly settings: KeeperSettings,
    private readonly exiting: AbortSignal,
  ) {
    this.#workerPath = `/v1/workers/${encodeURIComponent(settings.workerId)}`;
  }

  /**
   * Claims up to `max` jobs. The first claim returns immediately, and later claims are offers. After `withdrawn` aborts,
   * the claim returns as soon as possible, but can still return jobs.
   */
  async claim(max: number, withdrawn: AbortSignal, onOutage: OutageListener): Promise<Claimed> {
    const waitMs = this.#hasClaimed ? POLL_MS : 0;
    const mode = waitMs > 0 ? { wait_ms: waitMs, start_rerunnable: true } : { start: true };
    const body = JSON.stringify({ ...this.#claimFields(max), ...mode });
    this.#hasClaimed = true;
    const call = new Call("POST", "/v1/claim", { body, waitMs, retryCodes: RETRY_CODES });
    const sentAt = monotonicNow();

    // Few claims are withdrawn, and aborting a controller for every claim would delay the start of its jobs.
    let returned: AbortController | undefined;
    const unsubscribe = onAbort(withdrawn, () => {
      call.isUnwanted = true;
      if (waitMs === 0) return;
      returned = new AbortController();
      void withLinkedController([this.exiting, returned.signal], ({ signal }) => this.#withdrawUntil(signal));
    });

    try {
      const response = (await this.#sendPersistently(call, this.settings.timeoutMs, onOutage)) as ClaimResponse;
      return { grants: response.jobs ?? [], grantedAt: sentAt + (response.waited_ms ?? 0) };
    } catch (error) {
      if (call.isAbandoned) return { grants: [], grantedAt: sentAt };
      throw error;
    } finally {
      unsubscribe();
      returned?.abort();
    }
  }

  async sendLeases(
    { items, claimCount, deadline, roundMs, firstTryMs }: LeasesRequest,
    onOutage: OutageListener,
  ): Promise<{ results: LeaseResult[]; grants: Grant[] }> {
    const claim = claimCount > 0 ? `,"claim":${JSON.stringify({ ...this.#claimFields(claimCount), start: true })}` : "";
    const body = `{"items":[${items.join(",")}]${claim}}`;
    const call = new Call("POST", "/v1/leases", { body, firstTryMs, retryCodes: RETRY_CODES });
    const response = await (deadline === Infinity
      ? this.#sendPersistently(call, roundMs, onOutage)
      : this.transport.send(call, deadline, this.exiting));
    return { results: resultsOf(response, items.length), grants: (response as ClaimResponse).jobs ?? [] };
  }

  /** Waits until the stop requests differ from the list with the version `since`. */
  async pollStops(since: StopList["version"]): Promise<StopList> {
    const call = new Call("GET", `${this.#workerPath}/stops?since=${since}&wait_ms=${POLL_MS}`, { waitMs: POLL_MS });
    return (await this.transport.send(call, monotonicNow() + POLL_MS, this.exiting)) as StopList;
  }

  reportStuckHandlers(report: StuckReport | undefined): void {
    if (report?.slots === this.#stuckHandlers?.slots && report?.job === this.#stuckHandlers?.job) return;
    this.#stuckHandlers = report;
    this.#registrationOutdated.abort();
  }

  /** Keeps the worker listed in `raftq worker list` until it exits. Claims work without a registration. */
  async stayRegistered(): Promise<void> {
    const { concurrency, queues, kinds } = this.settings;
    const entry = {
      kind: "typescript",
      host: this.#host,
      pid: process.pid,
      instance: randomUUID(),
      slots: concurrency,
    };
    while (!this.exiting.aborted) {
      this.#registrationOutdated = new AbortController();
      const metadata = this.#stuckHandlers && { stuck_handlers: this.#stuckHandlers };
      const body = JSON.stringify({ ...entry, queues, kinds, metadata, ttl_ms: REGISTRATION_TTL_MS });

      // Aborting the request could let the registration arrive after its removal.
      const response = await this.#sendOptional(new Call("PUT", this.#workerPath, { body }));
      const intervalMs = response === undefined ? REGISTRATION_RETRY_MS : REGISTRATION_TTL_MS / 3;
      await withLinkedController([this.exiting, this.#registrationOutdated.signal], ({ signal }) =>
        pause(intervalMs, signal),
      );
    }

    await this.#sendOptional(new Call("DELETE", this.#workerPath));
  }

  async #withdrawUntil(returned: AbortSignal): Promise<void> {
    while (!returned.aborted) {
      const interval = pause(WITHDRAWAL_INTERVAL_MS, returned);
      await this.#sendOptional(new Call("DELETE", `${this.#workerPath}/offers`), this.exiting);
      await interval;
    }
  }

  /** Retries with the same key for as long as an outage lasts, because the response might hold started jobs. */
  async #sendPersistently(call: Call, roundMs: number, onOutage: OutageListener): Promise<unknown> {
    for (let reported = false; ; reported = true) {
      try {
        return await this.transport.send(call, monotonicNow() + roundMs, this.exiting);
      } catch (error) {
        if (!call.expired || call.isAbandoned) throw error;
        if (!reported) onOutage(error);
      }
    }
  }

  #claimFields(max: number): object {
    const { workerId, queues, kinds, leaseMs } = this.settings;
    const worker = { id: workerId, host: this.#host, pid: process.pid };
    return { worker, queues, kinds, max, lease_ms: leaseMs, steps: true, step_outcomes: true, undo: true };
  }

  #sendOptional(call: Call, signal?: AbortSignal): Promise<unknown> {
    return this.transport.send(call, monotonicNow() + CLEANUP_TIMEOUT_MS, signal).catch(() => undefined);
  }
}
