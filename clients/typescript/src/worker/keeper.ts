/**
 * The lease keeper claims jobs, renews their leases and reports their outcomes.
 *
 * Every event schedules `#step`, which sends all lease calls that are due in one request. A request that reports
 * outcomes also claims jobs for the slots that it frees, so a busy worker needs one round trip for each batch. An
 * offer is open only for the slots that remain free.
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
import { ContactMonitor } from "./contact.js";
import { forceExit, logSynchronously } from "./exit.js";
import { Handoff } from "./handoff.js";
import { Lease, type Verb } from "./lease.js";
import type { KeeperMessage, KeeperSettings, Outcome, RecordResult, SessionMessage, StopCause } from "./protocol.js";
import { StopWatcher } from "./stop-watcher.js";
import { StuckMonitor } from "./stuck.js";
import { Watchdog } from "./watchdog.js";
import { WorkerApi } from "./worker-api.js";

/** The leader pipelines writes. The calls of one lease stay in order, because each lease has only one in flight. */
const MAX_IN_FLIGHT = 8;
/** A due renewal gets extra capacity, so that slow outcome requests cannot cost a lease. */
const MAX_IN_FLIGHT_WITH_RENEWALS = MAX_IN_FLIGHT + 2;
const MAX_CLAIM_JOBS = 1_000;
const MIN_FIRST_TRY_MS = 500;
const MIN_RETRY_ROUND_MS = 10_000;
const CLAIM_RETRY_MS = 1_000;
const UNSTARTED: Outcome = { type: "release", cause: "unstarted" };
const REVOKED: WireError = { code: "stale_lease", message: "the lease was lost" };

/** One item of a request. A lease can have two: a `touch` and a `record`. */
interface LeaseCall {
  lease: Lease;
  verb: Verb | undefined;
  json: string;
}

export class LeaseKeeper {
  readonly #contact: ContactMonitor;
  readonly #api: WorkerApi;
  readonly #stops: StopWatcher;
  readonly #handoff: Handoff;
  readonly #stuck: StuckMonitor;
  readonly #watchdog = new Watchdog();
  readonly #leases = new Map<number, Lease>();
  readonly #exiting = new AbortController();
  /** The calls that requeue suspended jobs, by slot. Each waits until its suspension has committed. */
  readonly #resumptions = new Map<number, { job: number; lease: number }>();
  #outbox: KeeperMessage[] = [];
  /** The members that the session knows of. */
  #members: readonly string[] | undefined;
  #cluster: string | undefined;
  #nextSlot = 1;
  /** The slots that claims in flight might fill. */
  #claimedSlots = 0;
  #requestsInFlight = 0;
  /** Set while a claim without lease calls is in flight. Aborting withdraws that claim. */
  #offer: AbortController | undefined;
  /** The phase is `stopped` once the session knows that no further job has to run. */
  #phase: "working" | "stopping" | "stopped" = "working";
  #sessionStuck = false;
  #isReady = false;
  #endsProcess = false;
  /** When to give up on the pending outcomes. Set when the session closes. */
  #closeDeadline: number | undefined;
  #stepScheduled = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly settings: KeeperSettings,
    private readonly port: MessagePort,
  ) {
    this.#api = new WorkerApi(transport, settings, this.#exiting.signal);
    this.#contact = new ContactMonitor(settings.contactTimeoutMs);
    this.#handoff = new Handoff(settings.handoff);
    this.#stuck = new StuckMonitor(settings.concurrency, settings.exitWhenStuckMs);
    const listener = {
      onPolled: () => this.#applyStopRequests(),
      onError: (error: unknown) => this.#report("warning", "watch for canceled jobs", error),
    };
    this.#stops = new StopWatcher(this.#api, listener, this.#exiting.signal);
  }

  /** Runs until the session has closed and all outcomes are reported. */
  async run(): Promise<void> {
    this.port.on("message", (messages: SessionMessage[]) => {
      for (const message of messages) this.#receive(message);
      this.#scheduleStep();
    });
    this.#scheduleStep();
    await this.#api.stayRegistered();
    if (this.#endsProcess) {
      logSynchronously("exiting, because stuck handlers have left the worker without a slot");
      this.port.postMessage([{ type: "exit" }] satisfies KeeperMessage[]);
      await forceExit();
    }
    this.port.close();
  }

  get #wantsJobs(): boolean {
    return this.#phase === "working" && !this.#sessionStuck;
  }

  #receive(message: SessionMessage): void {
    if (message.type === "pong") return this.#watchdog.recordPong();
    if (message.type === "stop") return this.#stop();
    if (message.type === "close") return this.#close(message.abandoned);
    if (message.type === "resume") return void this.#resumptions.set(message.slot, message);
    const lease = this.#leases.get(message.slot);
    if (!lease) return;
    if (message.type === "outcome") this.#complete(lease, message.outcome);
    else if (message.type === "record") lease.setStepCall(message.call);
    else if (message.type === "log") lease.log.appendText(message.text);
    else if (message.type === "emit") lease.log.appendValue(message.json);
    else if (message.type === "restart_time_limit") lease.restartTimeLimit(monotonicNow());
    else if (message.type === "lending") lease.isLent = message.isLent;
    else if (message.type === "progress") lease.setProgress(message.json);
    else lease.setCheckpoint(message.json);
  }

  #stop(): void {
    if (this.#phase === "working") this.#phase = "stopping";
    this.#stopClaiming();
  }

  #stopClaiming(): void {
    this.#offer?.abort();
    for (const lease of this.#leases.values()) this.#dispatch(lease);
  }

  #close(abandoned: number[]): void {
    this.#closeDeadline = monotonicNow() + this.settings.timeoutMs;
    // A job whose handler is still running must not be released, so its lease is left to expire.
    for (const slot of abandoned) this.#leases.delete(slot);
    // Any other running job was still on its way to the session, which starts no more handlers.
    for (const lease of this.#leases.values()) if (lease.running) this.#complete(lease, UNSTARTED);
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
    this.#watchSession(now);
    this.#watchCluster(now);
    for (const lease of this.#leases.values()) {
      if (now >= lease.timesOutAt) this.#requestStop(lease, "timeout");
      if (now >= lease.lostAt) this.#lose(lease, "expired");
      if (now >= lease.overdueAt) this.#reportOverdue(lease);
      this.#reportRecall(lease);
      if (lease.end === "revoked" && lease.stepCall) this.#finishRecord(lease, { error: REVOKED });
    }
    this.#watchHandlers(now);
    while (this.#sendDueCalls(now));
    for (const [slot, target] of this.#resumptions) if (!this.#leases.has(slot)) void this.#resume(slot, target);
    if (!this.#offer && this.#claimableSlots() > 0) void this.#claim();
    if (this.#leases.size > 0) this.#stops.watch();
    if (this.#phase === "stopping") {
      this.#phase = "stopped";
      this.#outbox.push({ type: "stopped" });
    }

    clearTimeout(this.#timer);
    if (this.#endsProcess || this.#shouldExit(now)) this.#exiting.abort();
    else this.#timer = setTimeout(() => this.#scheduleStep(), Math.min(this.#nextWakeUp(now) - now, MAX_TIMER_MS));
    if (this.#outbox.length > 0) this.port.postMessage(this.#outbox);
    this.#outbox = [];
  }

  /** While the application's event loop is stuck, other workers get the jobs that this worker has not started. */
  #watchSession(now: number): void {
    if (this.#watchdog.takePing(now)) this.#outbox.push({ type: "ping" });
    const wasStuck = this.#sessionStuck;
    this.#sessionStuck = this.#watchdog.isStuck(now);
    if (wasStuck || !this.#sessionStuck) return;
    this.#stopClaiming();
    const firstRevoked = this.#handoff.revokeUndecided();
    for (const lease of this.#leases.values()) {
      if (lease.ticket !== undefined && lease.ticket >= firstRevoked) this.#complete(lease, UNSTARTED);
    }
  }

  #watchHandlers(now: number): void {
    for (const { grant } of this.#stuck.update(this.#leases.values(), this.#watchdog.blockedSince(now), now)) {
      const job = grant.job.id;
      const consequence = this.#sessionStuck
        ? "the event loop is blocked, so the worker runs no jobs; call job.throwIfAborted() in long loops"
        : "its slot takes no jobs until it returns; pass job.signal to every call that can hang";
      const message = `cannot stop the handler of job ${job} (${grant.op.kind}): ${consequence}`;
      // The application's listener has to wait for the event loop.
      if (this.#sessionStuck) logSynchronously(message);
      this.#outbox.push({ type: "warning", error: { code: "handler_stuck", message, details: { id: job } } });
    }

    this.#api.reportStuckHandlers(this.#stuck.report);
    this.#endsProcess = now >= this.#stuck.exitAt;
  }

  /** The session's connection can be idle for months, so it learns the members from the keeper. */
  #watchCluster(now: number): void {
    const { members, cluster, outage } = this.transport;
    const hasChanged = members !== this.#members || cluster !== this.#cluster;
    if (members && hasChanged) this.#outbox.push({ type: "members", members, cluster });
    this.#cluster = cluster;
    this.#members = members;
    const report = this.#contact.check(outage, now);
    if (report) this.#outbox.push({ type: "warning", error: report });
  }

  #shouldExit(now: number): boolean {
    if (this.#closeDeadline === undefined) return false;
    if (now < this.#closeDeadline) return this.#leases.size === 0 && this.#requestsInFlight === 0 && !this.#offer;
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
    let next = Math.min(this.#closeDeadline ?? Infinity, this.#sessionStuck ? Infinity : this.#watchdog.wakeUpAt);
    next = Math.min(next, this.#stuck.exitAt);
    for (const { dueAt, renewalDueAt, lostAt, timesOutAt, overdueAt, stuckAt } of this.#leases.values()) {
      for (const time of [dueAt, renewalDueAt, lostAt, timesOutAt, overdueAt, stuckAt])
        if (time > now) next = Math.min(next, time);
    }
    return next;
  }

  #claimableSlots(): number {
    if (!this.#wantsJobs) return 0;
    let usedSlots = this.#claimedSlots;
    for (const lease of this.#leases.values()) if (!lease.isLent) usedSlots += 1;
    return Math.min(this.settings.concurrency - usedSlots, MAX_CLAIM_JOBS);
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
    const calls: LeaseCall[] = [];
    let bytes = 0;
    for (const lease of candidates) {
      const json = lease.takeCall(now);
      const record = lease.takeFollowingRecord();
      bytes += Buffer.byteLength(json) + Buffer.byteLength(record ?? "");
      if (calls.length > 0 && bytes > MAX_BATCH_BYTES) {
        lease.putBackCall();
        break;
      }
      calls.push({ lease, verb: lease.inFlight, json });
      if (record) calls.push({ lease, verb: "record", json: record });
      if (calls.length >= MAX_BATCH_ITEMS) break;
    }
    void this.#send(calls, now);
    return true;
  }

  async #send(calls: LeaseCall[], sentAt: number): Promise<void> {
    const batch = [...new Set(calls.map(({ lease }) => lease))];
    const items = calls.map(({ json }) => json);
    const freedSlots = batch.filter((lease) => lease.inFlight === "outcome" && !lease.isLent).length;
    const canClaim = freedSlots > 0 && this.#wantsJobs && !batch[0]?.alone;
    const claimCount = canClaim ? Math.max(0, Math.min(freedSlots + this.#claimableSlots(), MAX_CLAIM_JOBS)) : 0;
    // The finishing leases keep their slots until the response arrives, so only the additional slots are counted.
    const additionalSlots = Math.max(0, claimCount - freedSlots);
    const deadline = Math.max(...batch.map((lease) => lease.callDeadline(sentAt)));
    const shortestIntervalMs = Math.min(...batch.map((lease) => lease.grant.lease_ms / 3));
    const firstTryMs = Math.max(MIN_FIRST_TRY_MS, Math.min(shortestIntervalMs, FIRST_TRY_MS));
    const roundMs = Math.max(MIN_RETRY_ROUND_MS, shortestIntervalMs * 3);

    this.#requestsInFlight += 1;
    this.#claimedSlots += additionalSlots;
    try {
      const { results, grants } = await this.#api.sendLeases(
        { items, claimCount, deadline, roundMs, firstTryMs },
        (error) => this.#report("warning", "update job leases", error),
      );
      calls.forEach(({ lease, verb }, index) => {
        // The `touch` before a `record` can have found the lease revoked, which settles both.
        if (verb === "record" && lease.end === "revoked" && !lease.inFlight) return;
        lease.inFlight = verb;
        this.#applyResult(lease, results[index], sentAt);
      });
      for (const grant of grants) this.#admit(grant, sentAt);
    } catch (error) {
      this.#handleRequestError(batch, calls.length + claimCount, error);
    } finally {
      this.#requestsInFlight -= 1;
      this.#claimedSlots -= additionalSlots;
      this.#scheduleStep();
    }
  }

  /** The result is ignored, because the cluster rejects the call only if the job has moved on. */
  async #resume(slot: number, { job, lease }: { job: number; lease: number }): Promise<void> {
    const items = [JSON.stringify({ job, lease, do: "suspend", steps: [], resume: true, receipt: {} })];
    const request = { items, claimCount: 0, deadline: Infinity, roundMs: MIN_RETRY_ROUND_MS, firstTryMs: FIRST_TRY_MS };
    const warn = (error: unknown): void => this.#report("warning", `resume job ${job}`, error);

    this.#resumptions.delete(slot);
    this.#requestsInFlight += 1;
    await this.#api.sendLeases(request, warn).catch(warn);
    this.#requestsInFlight -= 1;
    this.#scheduleStep();
  }

  /** `partCount` counts the calls and the claimed jobs of the request. */
  #handleRequestError(batch: Lease[], partCount: number, error: unknown): void {
    if (!hasCode(error, "invalid", "too_large")) {
      this.#report("warning", "update job leases", error);
      const { code } = toWireError(error);
      for (const lease of batch) if (!lease.retryLater(code)) this.#lose(lease, "revoked");
    } else if (partCount === 1) {
      this.#applyResult(batch[0], { ok: false, error: toWireError(error) }, 0);
    } else {
      for (const lease of batch) {
        lease.putBackCall();
        lease.isSuspect = true;
      }
    }
  }

  #applyResult(lease: Lease | undefined, result: LeaseResult | undefined, sentAt: number): void {
    if (!lease || !result || !this.#leases.has(lease.slot)) return;
    const previousStop = lease.stopCause;
    const previousOutcome = lease.outcome;
    const event = lease.applyResult(result, sentAt);

    // A stop precedes the outcome of a step, because the handler would otherwise start its next step.
    if (lease.stopCause && !previousStop) this.#abort(lease, lease.stopCause);
    this.#reportRecall(lease);

    if (event.type === "done") this.#leases.delete(lease.slot);
    else if (event.type === "lost") this.#lose(lease, "revoked");
    else if (event.type === "recorded") this.#finishRecord(lease, event.result);
    else if (event.type === "rejected") this.#reportRejection(lease, previousOutcome, event.error);
    else if (!lease.running) this.#dispatch(lease);
  }

  #reportRejection({ slot, grant, attempt, outcome }: Lease, sent: Outcome | undefined, cause: WireError): void {
    this.#report("warning", `update job ${grant.job.id}`, errorFromWire(cause));
    if (outcome?.type !== "failure" || outcome === sent) return;
    this.#outbox.push({ type: "failed", slot, grant, attempt, failure: outcome, cause });
  }

  #reportOverdue(lease: Lease): void {
    lease.isOverdue = true;
    this.#outbox.push({ type: "overdue", slot: lease.slot });
  }

  #reportRecall(lease: Lease): void {
    if (lease.recall !== "requested" || !lease.running) return;
    lease.recall = "reported";
    this.#outbox.push({ type: "recall", slot: lease.slot });
  }

  #finishRecord(lease: Lease, result: RecordResult): void {
    lease.stepCall = undefined;
    this.#outbox.push({ type: "recorded", slot: lease.slot, result });
  }

  async #claim(): Promise<void> {
    const count = this.#claimableSlots();
    const { signal } = (this.#offer = new AbortController());
    this.#claimedSlots += count;
    try {
      const onOutage = (error: unknown): void => this.#report("warning", "claim jobs", error);
      const { grants, grantedAt } = await this.#api.claim(count, signal, onOutage);
      if (!this.#isReady && !signal.aborted) {
        this.#isReady = true;
        this.#outbox.push({ type: "ready" });
      }
      for (const grant of grants) this.#admit(grant, grantedAt);
    } catch (error) {
      if (hasCode(error, "invalid", "unauthorized", "forbidden", "tls_required")) {
        this.#report("fatal", "claim jobs", error);
        this.#stop();
      } else {
        this.#report("warning", "claim jobs", error);
        await pause(CLAIM_RETRY_MS, signal);
      }
    } finally {
      this.#offer = undefined;
      this.#claimedSlots -= count;
      this.#scheduleStep();
    }
  }

  #admit(grant: Grant, grantedAt: number): void {
    const lease = new Lease(this.#nextSlot++, grant, this.settings, grantedAt);
    this.#leases.set(lease.slot, lease);
    const cause = this.#stops.causeOf(grant.lease);
    if (cause === "recall") lease.requestRecall();
    else if (cause) lease.requestStop(cause);
    this.#dispatch(lease);
  }

  /** Sends a job that has not run to the session, returns it to the cluster, or leaves it waiting for its `start`. */
  #dispatch(lease: Lease): void {
    if (lease.running || lease.outcome || lease.inFlight) return;
    const { slot, grant, attempt } = lease;
    if (lease.stopCause || this.#closeDeadline !== undefined || !this.#wantsJobs) {
      this.#complete(lease, UNSTARTED);
    } else if (lease.tryRun(monotonicNow())) {
      lease.ticket = this.#handoff.issue();
      this.#outbox.push({ type: "run", slot, ticket: lease.ticket, grant, attempt });
    }
  }

  #complete(lease: Lease, outcome: Outcome): void {
    lease.running = false;
    lease.timesOutAt = Infinity;
    lease.outcome ??= outcome;
    if (lease.end === "revoked") this.#leases.delete(lease.slot);
  }

  #applyStopRequests(): void {
    for (const lease of this.#leases.values()) {
      const cause = this.#stops.causeOf(lease.grant.lease);
      if (cause === "recall") lease.requestRecall();
      else if (cause) this.#requestStop(lease, cause);
    }
    this.#scheduleStep();
  }

  #requestStop(lease: Lease, cause: StopCause): void {
    if (!lease.stopCause) this.#abort(lease, cause);
    lease.requestStop(cause);
  }

  /** A lost job keeps its slot until its handler returns. */
  #lose(lease: Lease, end: "expired" | "revoked"): void {
    const wasReported = lease.end === "expired";
    lease.end = end;
    this.#abort(lease, "lost");
    if (!lease.running) this.#leases.delete(lease.slot);
    if (wasReported) return;
    const cause = new RaftqError("lease_lost", "the lease expired or was revoked; the job might run again");
    this.#report("warning", `complete job ${lease.grant.job.id}`, cause);
  }

  #abort(lease: Lease, cause: StopCause | "lost"): void {
    if (!lease.running) return;
    lease.recordAbort(monotonicNow());
    this.#outbox.push({ type: "abort", slot: lease.slot, cause });
  }

  #report(type: "warning" | "fatal", action: string, cause: unknown): void {
    const error = toWireError(cause);
    this.#outbox.push({ type, error: { ...error, message: `cannot ${action}: ${error.message}` } });
    this.#scheduleStep();
  }
}

function toWireError(error: unknown): WireError {
  if (error instanceof RaftqError) return { code: error.code, message: error.message, details: error.details };
  return { code: "internal", message: messageOf(error) };
}
