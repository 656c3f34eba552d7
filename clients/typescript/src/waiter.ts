/**
 * Waits for all of a client's awaited jobs over a few connections.
 *
 * Each awaited job is either in one poll or in the queue for the next poll. A poll is never interrupted for a new job,
 * because that would close the connection. Instead, polls use a short timeout while no connection is free.
 */

import type { Api } from "./api.js";
import { JobFailedError, RaftqError } from "./errors.js";
import { onAbort } from "./signals.js";
import { afterCurrentTurn } from "./timers.js";
import { Call } from "./transport/call.js";
import type { SettledJob } from "./wire.js";

const MAX_POLLS = 4;
const MAX_IDS = 1_000;
/** Common proxies reject a request line of more than 8 KiB. */
const MAX_ID_LIST_BYTES = 7_800;
/** Bounds how long a frozen node can delay a result. */
const LONG_POLL_MS = 5_000;
/** A short poll lasts for a millisecond per job, which bounds the load on the node, but at least this long. */
const MIN_SHORT_POLL_MS = 100;
const SELECTION = "status=success,error,canceled,buried&fields=id,state,status,fail_reason,outcome";

type ListedJob = SettledJob | { id: number; missing: true };

/** A blocked job for which nothing that it needs can run. */
interface StuckJob {
  id: number;
  message: string;
}

interface PollResponse {
  jobs: ListedJob[];
  stuck?: StuckJob[];
}

interface Caller {
  /** Set if the caller joined a poll in flight. The response can predate a retry, so the caller awaits the next poll. */
  isLate: boolean;
  resolve(job: SettledJob): void;
  reject(error: unknown): void;
}

type CallersByJob = Map<number, Set<Caller>>;

interface Poll {
  /** The jobs of the request that are still awaited. */
  awaited: CallersByJob;
  /** Whether the poll ends soon and its successor has room for more jobs. */
  isMergeable: boolean;
  controller: AbortController;
}

export class JobWaiter {
  readonly #queue: CallersByJob = new Map();
  readonly #polls = new Set<Poll>();
  #dispatchScheduled = false;

  constructor(private readonly api: Api) {}

  /** Resolves when the job has finished, has failed or is on hold. Rejects if it is stuck behind such a job. */
  async wait(id: number, signal: AbortSignal | undefined): Promise<SettledJob> {
    this.api.checkOpen();
    signal?.throwIfAborted();

    const polled = [...this.#polls].find(({ awaited }) => awaited.has(id))?.awaited.get(id);
    const { promise: settled, resolve, reject } = Promise.withResolvers<SettledJob>();
    const caller: Caller = { isLate: polled !== undefined, resolve, reject };
    if (polled) polled.add(caller);
    else this.#enqueue(id, caller);

    if (!signal) return settled;
    const unsubscribe = onAbort(signal, () => {
      caller.reject(signal.reason);
      this.#withdraw(id, caller);
    });
    return settled.finally(unsubscribe);
  }

  /** Returns whether `wait` would reject because the job is stuck. */
  async isStuck(id: number, signal: AbortSignal | undefined): Promise<boolean> {
    const call = new Call("GET", `/v1/jobs?ids=${id}&${SELECTION}`);
    const { stuck = [] } = await this.api.sendPatiently<PollResponse>(call, signal);
    return stuck.length > 0;
  }

  #enqueue(id: number, caller: Caller): void {
    caller.isLate = false;
    this.#queue.set(id, (this.#queue.get(id) ?? new Set<Caller>()).add(caller));
    this.#scheduleDispatch();
  }

  #withdraw(id: number, caller: Caller): void {
    removeCaller(this.#queue, id, caller);
    for (const { awaited, controller } of this.#polls) {
      removeCaller(awaited, id, caller);
      // An open request would keep the process alive.
      if (awaited.size === 0) controller.abort();
    }
  }

  #scheduleDispatch(): void {
    if (this.#dispatchScheduled) return;
    this.#dispatchScheduled = true;
    afterCurrentTurn(() => {
      this.#dispatchScheduled = false;
      while (this.#shouldStartPoll()) void this.#poll(this.#takeJobs());
    });
  }

  #shouldStartPoll(): boolean {
    if (this.#queue.size === 0) return false;
    // Waiting for a short poll merges small polls, which frees their connections.
    const canMerge = this.#queue.size < MAX_IDS && [...this.#polls].some((poll) => poll.isMergeable);
    return this.#polls.size < MAX_POLLS && !canMerge;
  }

  #takeJobs(): CallersByJob {
    const taken: CallersByJob = new Map();
    let bytes = 0;
    for (const [id, callers] of this.#queue) {
      bytes += String(id).length + 1;
      if (taken.size === MAX_IDS || bytes > MAX_ID_LIST_BYTES) break;
      taken.set(id, callers);
      this.#queue.delete(id);
    }
    return taken;
  }

  async #poll(awaited: CallersByJob): Promise<void> {
    const waitMs = this.#chooseWaitMs(awaited.size);
    const isMergeable = waitMs > 0 && waitMs < LONG_POLL_MS && this.#queue.size === 0;
    const poll = { awaited, isMergeable, controller: new AbortController() };
    this.#polls.add(poll);

    try {
      const ids = [...awaited.keys()].join(",");
      const call = new Call("GET", `/v1/jobs?ids=${ids}&${SELECTION}&wait_ms=${waitMs}`, { waitMs });
      const { jobs, stuck = [] } = await this.api.sendPatiently<PollResponse>(call, poll.controller.signal);
      for (const job of [...jobs, ...stuck]) deliver(awaited, job);
      for (const [id, callers] of awaited) for (const caller of callers) this.#enqueue(id, caller);
    } catch (error) {
      for (const callers of awaited.values()) for (const caller of callers) caller.reject(error);
    }

    this.#polls.delete(poll);
    if (this.#queue.size > 0) this.#scheduleDispatch();
  }

  #chooseWaitMs(jobCount: number): number {
    // A long poll extends its call's deadline, so it would never give up on a wrong address.
    if (!this.api.transport.hasConnected) return 0;
    const freeConnections = MAX_POLLS - this.#polls.size - 1;
    const leavesConnection = freeConnections > Math.ceil(this.#queue.size / MAX_IDS);
    return leavesConnection ? LONG_POLL_MS : Math.max(MIN_SHORT_POLL_MS, jobCount);
  }
}

function deliver(awaited: CallersByJob, job: ListedJob | StuckJob): void {
  for (const caller of awaited.get(job.id) ?? []) {
    if (caller.isLate) continue;
    if ("missing" in job) caller.reject(missingError(job.id));
    else if ("status" in job) caller.resolve(job);
    else caller.reject(stuckError(job));
    removeCaller(awaited, job.id, caller);
  }
}

function removeCaller(awaited: CallersByJob, id: number, caller: Caller): void {
  const callers = awaited.get(id);
  if (callers?.delete(caller) && callers.size === 0) awaited.delete(id);
}

function stuckError({ id, message }: StuckJob): JobFailedError {
  return new JobFailedError({ jobId: id, status: "blocked", reason: "dependency", error: null, summary: message });
}

function missingError(id: number): RaftqError {
  const message = `cannot find job ${id}: it was deleted, or the token cannot access it`;
  return new RaftqError("not_found", message, { details: { id } });
}
