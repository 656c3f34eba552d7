/** The requests that a worker sends. */

import { hostname } from "node:os";
import { pause } from "../signals.js";
import { monotonicNow } from "../timers.js";
import { Call, resultsOf, type Transport } from "../transport/call.js";
import type { Grant, LeaseResult, WireJob } from "../wire.js";
import type { KeeperSettings } from "./protocol.js";

/** Bounds how long a frozen leader can delay the next job. */
const POLL_MS = 5_000;
const REGISTRATION_TTL_MS = 60_000;
/** Cleanup is optional, so an outage must not delay a shutdown for long. */
const CLEANUP_TIMEOUT_MS = 2_000;
const RETRY_CODES = ["no_space", "unavailable"];

export interface LeasesRequest {
  items: string[];
  /** How many jobs to claim and start after the items are applied. */
  claimCount: number;
  deadline: number;
  firstTryMs: number;
}

export class WorkerApi {
  readonly #host = hostname();
  readonly #registrationPath: string;

  constructor(
    private readonly transport: Transport,
    private readonly settings: KeeperSettings,
  ) {
    this.#registrationPath = `/v1/workers/${encodeURIComponent(settings.workerId)}`;
  }

  /** Waits for up to `max` jobs. During an outage, reports the cause once and keeps retrying with the same key. */
  async poll(max: number, signal: AbortSignal, onOutage: (error: unknown) => void): Promise<Grant[]> {
    const body = JSON.stringify({ ...this.#claimFields(max), wait_ms: POLL_MS });
    const call = new Call("POST", "/v1/claim", { body, waitMs: POLL_MS, retryCodes: RETRY_CODES });
    for (let reported = false; ; reported = true) {
      try {
        return grantsOf(await this.transport.send(call, monotonicNow() + this.settings.timeoutMs, signal));
      } catch (error) {
        if (!call.expired) throw error;
        if (!reported) onOutage(error);
      }
    }
  }

  async sendLeases(request: LeasesRequest, signal: AbortSignal): Promise<{ results: LeaseResult[]; grants: Grant[] }> {
    const { items, claimCount, deadline, firstTryMs } = request;
    const claim = claimCount > 0 ? `,"claim":${JSON.stringify({ ...this.#claimFields(claimCount), start: true })}` : "";
    const body = `{"items":[${items.join(",")}]${claim}}`;
    const call = new Call("POST", "/v1/leases", { body, firstTryMs, retryCodes: RETRY_CODES });
    const response = await this.transport.send(call, deadline, signal);
    return { results: resultsOf(response, items.length), grants: grantsOf(response) };
  }

  /** Keeps the worker listed in `raftq workers` until `signal` aborts. Claims work without a registration. */
  async stayRegistered(signal: AbortSignal): Promise<void> {
    const entry = { kind: "typescript", host: this.#host, pid: process.pid, slots: this.settings.concurrency };
    const body = JSON.stringify({ ...entry, ttl_ms: REGISTRATION_TTL_MS });
    while (!signal.aborted) {
      // Aborting the request could let the registration arrive after its removal.
      await this.#sendOptional(new Call("PUT", this.#registrationPath, { body }));
      await pause(REGISTRATION_TTL_MS / 3, signal);
    }
    await this.#sendOptional(new Call("DELETE", this.#registrationPath));
  }

  /**
   * Releases the jobs that an aborted poll claimed just before its connection closed. Those jobs would otherwise wait
   * for their leases to expire.
   */
  async releaseReserved(): Promise<void> {
    const query = `status=reserved&worker=${encodeURIComponent(this.settings.workerId)}&fields=id,ops&limit=1000`;
    const response = (await this.#sendOptional(new Call("GET", `/v1/jobs?${query}`))) as
      { jobs?: WireJob[] } | undefined;
    const items = (response?.jobs ?? []).flatMap(({ id, ops }) => {
      const lease = ops.findLast((op) => typeof op.lease === "number")?.lease;
      return lease === undefined ? [] : [{ job: id, lease, do: "release" }];
    });
    if (items.length > 0) await this.#sendOptional(new Call("POST", "/v1/leases", { body: JSON.stringify({ items }) }));
  }

  #claimFields(max: number): object {
    const { workerId, queues, kinds, leaseMs } = this.settings;
    return { worker: { id: workerId, host: this.#host, pid: process.pid }, queues, kinds, max, lease_ms: leaseMs };
  }

  #sendOptional(call: Call): Promise<unknown> {
    return this.transport.send(call, monotonicNow() + CLEANUP_TIMEOUT_MS).catch(() => undefined);
  }
}

function grantsOf(response: unknown): Grant[] {
  return (response as { jobs?: Grant[] }).jobs ?? [];
}
