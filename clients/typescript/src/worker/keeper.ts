/**
 * The lease keeper claims jobs, renews their leases and reports their outcomes.
 *
 * Every event schedules `#step`, which sends all lease calls that are due in one request. A request that reports
 * outcomes also claims jobs for the slots that it frees, so a busy worker needs one round trip for each batch. A long
 * poll runs only for the slots that remain free.
 */

import type { MessagePort } from "node:worker_threads";
import { hasCode, messageOf, RaftqError } from "../errors.js";
import { pause } from "../signals.js";
import { MAX_BATCH_BYTES, MAX_BATCH_ITEMS } from "../submit/batcher.js";
import { clearTimeout, monotonicNow, setImmediate, setTimeout } from "../timers.js";
import type { Transport } from "../transport/call.js";
import { FIRST_TRY_MS } from "../transport/connection.js";
import { MAX_TIMER_MS } from "../validate.js";
import { errorFromWire, type Grant, type LeaseResult, type WireError } from "../wire.js";
import { Lease } from "./lease.js";
import type { KeeperMessage, KeeperSettings, SessionMessage } from "./protocol.js";
import { WorkerApi } from "./worker-api.js";

const MAX_IN_FLIGHT = 2;
/** A due renewal gets extra capacity, so that slow outcome requests cannot cost a lease. */
const MAX_IN_FLIGHT_WITH_RENEWALS = 4;
const MAX_CLAIM_JOBS = 1_000;
const MIN_FIRST_TRY_MS = 500;
const POLL_RETRY_MS = 1_000;

export class LeaseKeeper {
  readonly #api: WorkerApi;
  readonly #leases = new Map<number, Lease>();
  readonly #stopping = new AbortController();
  readonly #exiting = new AbortController();
  #outbox: KeeperMessage[] = [];
  #nextSlot = 1;
  /** The slots that claims in flight might fill. */
  #claimedSlots = 0;
  #requestsInFlight = 0;
  #polling = false;
  #pollAborted = false;
  /** When to give up on the pending outcomes. Set when the session closes. */
  #closeDeadline: number | undefined;
  #stepScheduled = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(
    transport: Transport,
    private readonly settings: KeeperSettings,
    private readonly port: MessagePort,
  ) {
    this.#api = new WorkerApi(transport, settings);
  }

  /** Runs until the session has closed and all outcomes are reported. */
  async run(): Promise<void> {
    this.port.on("message", (messages: SessionMessage[]) => {
      for (const message of messages) this.#receive(message);
      this.#scheduleStep();
    });
    this.#scheduleStep();
    await this.#api.stayRegistered(this.#exiting.signal);
    if (this.#pollAborted) await this.#api.releaseReserved();
    this.port.close();
  }

  #receive(message: SessionMessage): void {
    if (message.type === "stop") return this.#stop();
    if (message.type === "close") return this.#close(message.abandoned);
    const lease = this.#leases.get(message.slot);
    if (!lease) return;
    if (message.type === "outcome") {
      lease.running = false;
      lease.outcome = message.outcome;
      if (lease.lost) this.#leases.delete(lease.slot);
    } else if (message.type === "log") lease.appendLog(message.text);
    else if (message.type === "progress") lease.setProgress(message.json);
    else lease.setCheckpoint(message.json);
  }

  #stop(): void {
    this.#stopping.abort();
    for (const lease of this.#leases.values()) if (!lease.running) lease.outcome ??= { type: "release" };
  }

  #close(abandoned: number[]): void {
    this.#closeDeadline = monotonicNow() + this.settings.timeoutMs;
    // A job whose handler is still running must not be released, so its lease is left to expire.
    for (const slot of abandoned) this.#leases.delete(slot);
    // Any other running job was still on its way to the session.
    for (const lease of this.#leases.values()) lease.running = false;
    this.#stop();
  }

  #scheduleStep(): void {
    if (this.#stepScheduled) return;
    this.#stepScheduled = true;
    setImmediate(() => {
      this.#stepScheduled = false;
      if (!this.#exiting.signal.aborted) this.#step();
    });
  }

  #step(): void {
    const now = monotonicNow();
    for (const lease of this.#leases.values()) if (now >= expiryOf(lease)) this.#lose(lease);
    while (this.#sendDueCalls(now));
    if (!this.#polling && this.#claimableSlots() > 0) void this.#poll();

    clearTimeout(this.#timer);
    if (this.#shouldExit(now)) this.#exiting.abort();
    else this.#timer = setTimeout(() => this.#scheduleStep(), Math.min(this.#nextWakeUp(now) - now, MAX_TIMER_MS));
    if (this.#outbox.length > 0) this.port.postMessage(this.#outbox);
    this.#outbox = [];
  }

  #shouldExit(now: number): boolean {
    if (this.#closeDeadline === undefined) return false;
    if (now < this.#closeDeadline) return this.#leases.size === 0 && this.#requestsInFlight === 0 && !this.#polling;
    for (const { grant } of this.#leases.values()) {
      const cause = new RaftqError(
        "timeout",
        "the cluster did not respond before the shutdown; the job might run again",
      );
      this.#report("warning", `report job ${grant.job.id}`, cause);
    }
    return true;
  }

  /** A call that is already due waits for a request in flight, and the end of that request schedules a step. */
  #nextWakeUp(now: number): number {
    let next = this.#closeDeadline ?? Infinity;
    for (const lease of this.#leases.values()) {
      for (const time of [lease.dueAt, lease.renewalDueAt, expiryOf(lease)])
        if (time > now) next = Math.min(next, time);
    }
    return next;
  }

  #claimableSlots(): number {
    if (this.#stopping.signal.aborted) return 0;
    return Math.min(this.settings.concurrency - this.#leases.size - this.#claimedSlots, MAX_CLAIM_JOBS);
  }

  /** Sends one request if a call is due and the limit allows another request. */
  #sendDueCalls(now: number): boolean {
    const leases = [...this.#leases.values()];
    const due = leases.filter((lease) => lease.dueAt <= now).sort((a, b) => a.expiresAt - b.expiresAt);
    const limit = due.some((lease) => lease.renewalDueAt <= now) ? MAX_IN_FLIGHT_WITH_RENEWALS : MAX_IN_FLIGHT;
    if (!due[0] || this.#requestsInFlight >= limit) return false;

    // Renewals that are almost due join the request, so that leases converge on shared requests.
    const almostDue = leases.filter(
      ({ dueAt, renewalIntervalMs }) => dueAt > now && dueAt <= now + renewalIntervalMs / 4,
    );
    const candidates = due[0].alone ? [due[0]] : [...due, ...almostDue].filter((lease) => !lease.alone);
    const batch: Lease[] = [];
    const items: string[] = [];
    let bytes = 0;
    for (const lease of candidates.slice(0, MAX_BATCH_ITEMS)) {
      const item = lease.takeCall(now);
      bytes += Buffer.byteLength(item);
      if (batch.length > 0 && bytes > MAX_BATCH_BYTES) {
        lease.inFlight = undefined;
        break;
      }
      batch.push(lease);
      items.push(item);
    }
    void this.#send(batch, items, now);
    return true;
  }

  async #send(batch: Lease[], items: string[], sentAt: number): Promise<void> {
    const freedSlots = batch.filter((lease) => lease.inFlight === "outcome").length;
    const canClaim = freedSlots > 0 && !this.#stopping.signal.aborted && !batch[0]?.alone;
    const claimCount = canClaim ? Math.max(0, Math.min(freedSlots + this.#claimableSlots(), MAX_CLAIM_JOBS)) : 0;
    // The finishing leases keep their slots until the response arrives, so only the additional slots are counted.
    const additionalSlots = Math.max(0, claimCount - freedSlots);
    const deadline = Math.max(...batch.map((lease) => lease.callDeadline(sentAt)));
    const shortestIntervalMs = Math.min(...batch.map((lease) => lease.grant.lease_ms / 3));
    const firstTryMs = Math.max(MIN_FIRST_TRY_MS, Math.min(shortestIntervalMs, FIRST_TRY_MS));

    this.#requestsInFlight += 1;
    this.#claimedSlots += additionalSlots;
    try {
      const { results, grants } = await this.#api.sendLeases(
        { items, claimCount, deadline, firstTryMs },
        this.#exiting.signal,
      );
      results.forEach((result, index) => this.#applyResult(batch[index], result, sentAt));
      for (const grant of grants) this.#admit(grant, sentAt);
    } catch (error) {
      this.#handleRequestError(batch, claimCount, error);
    } finally {
      this.#requestsInFlight -= 1;
      this.#claimedSlots -= additionalSlots;
      this.#scheduleStep();
    }
  }

  #handleRequestError(batch: Lease[], claimCount: number, error: unknown): void {
    if (!hasCode(error, "invalid", "too_large")) {
      this.#report("warning", "update job leases", error);
      for (const lease of batch) lease.retryLater();
    } else if (batch.length === 1 && claimCount === 0) {
      this.#applyResult(batch[0], { ok: false, error: toWireError(error) }, 0);
    } else {
      for (const lease of batch) {
        lease.inFlight = undefined;
        lease.isSuspect = true;
      }
    }
  }

  #applyResult(lease: Lease | undefined, result: LeaseResult, sentAt: number): void {
    if (!lease || lease.lost || !this.#leases.has(lease.slot)) return;
    const wasCanceled = lease.canceled;
    const event = lease.applyResult(result, sentAt);
    if (event.type === "done") this.#leases.delete(lease.slot);
    else if (event.type === "lost") this.#lose(lease);
    else if (event.type === "rejected")
      this.#report("warning", `update job ${lease.grant.job.id}`, errorFromWire(event.error));
    else if (!lease.running) this.#dispatch(lease);
    else if (lease.canceled && !wasCanceled) this.#outbox.push({ type: "abort", slot: lease.slot, cause: "canceled" });
  }

  async #poll(): Promise<void> {
    const { signal } = this.#stopping;
    const count = this.#claimableSlots();
    this.#polling = true;
    this.#claimedSlots += count;
    try {
      const grants = await this.#api.poll(count, signal, (error) => this.#report("warning", "claim jobs", error));
      for (const grant of grants) this.#admit(grant);
    } catch (error) {
      if (signal.aborted) {
        this.#pollAborted = true;
      } else if (hasCode(error, "invalid", "unauthorized", "forbidden", "tls_required")) {
        this.#report("fatal", "claim jobs", error);
        this.#stop();
      } else {
        this.#report("warning", "claim jobs", error);
        await pause(POLL_RETRY_MS, signal);
      }
    } finally {
      this.#polling = false;
      this.#claimedSlots -= count;
      this.#scheduleStep();
    }
  }

  #admit(grant: Grant, startedAt?: number): void {
    const lease = new Lease(this.#nextSlot++, grant, this.settings, startedAt);
    this.#leases.set(lease.slot, lease);
    this.#dispatch(lease);
  }

  #dispatch(lease: Lease): void {
    const { slot, grant, attempt } = lease;
    if (this.#stopping.signal.aborted || lease.canceled) lease.outcome ??= { type: "release" };
    else if (lease.tryRun(monotonicNow())) this.#outbox.push({ type: "run", slot, grant, attempt });
  }

  /** A lost job keeps its slot until its handler returns. */
  #lose(lease: Lease): void {
    lease.lost = true;
    if (lease.running) this.#outbox.push({ type: "abort", slot: lease.slot, cause: "lost" });
    else this.#leases.delete(lease.slot);
    const cause = new RaftqError("lease_lost", "the lease expired or was revoked; the job might run again");
    this.#report("warning", `complete job ${lease.grant.job.id}`, cause);
  }

  #report(type: "warning" | "fatal", action: string, cause: unknown): void {
    const error = toWireError(cause);
    this.#outbox.push({ type, error: { ...error, message: `cannot ${action}: ${error.message}` } });
    this.#scheduleStep();
  }
}

/** When to declare the lease lost. If no handler is running, a call in flight can still settle the job. */
function expiryOf(lease: Lease): number {
  return lease.lost || (lease.inFlight && !lease.running) ? Infinity : lease.expiresAt;
}

function toWireError(error: unknown): WireError {
  if (error instanceof RaftqError) return { code: error.code, message: error.message, details: error.details };
  return { code: "internal", message: messageOf(error) };
}
