/**
 * Waits for all of a client's awaited jobs over a few connections.
 *
 * Each awaited job is either in one poll or in the queue for the next poll. A poll is never interrupted for a new job,
 * because that would cost a connection. Instead, polls are short while they keep other jobs from being polled.
 */

import type { Api } from "./api.js";
import { RaftqError } from "./errors.js";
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
const SELECTION = "status=success,error,canceled,buried&fields=id,status,fail_reason,ops";

type ListedJob = SettledJob | { id: number; missing: true };

interface Caller {
  resolve(job: SettledJob): void;
  reject(error: unknown): void;
}

interface Poll {
  /** The jobs of the request that are still awaited. */
  ids: Set<number>;
  /** Whether the poll ends soon and its successor has room for more jobs. */
  isMergeable: boolean;
  controller: AbortController;
}

export class JobWaiter {
  readonly #callers = new Map<number, Set<Caller>>();
  readonly #queue = new Set<number>();
  readonly #polls = new Set<Poll>();
  #dispatchScheduled = false;

  constructor(private readonly api: Api) {}

  /** Resolves when the job has finished or is buried. */
  async wait(id: number, signal: AbortSignal | undefined): Promise<SettledJob> {
    this.api.checkOpen();
    signal?.throwIfAborted();
    let caller!: Caller;
    const settled = new Promise<SettledJob>((resolve, reject) => (caller = { resolve, reject }));
    if (!this.#callers.has(id)) this.#queue.add(id);
    const callers = (this.#callers.get(id) ?? new Set<Caller>()).add(caller);
    this.#callers.set(id, callers);
    this.#scheduleDispatch();
    const unsubscribe = onAbort(signal, () => {
      caller.reject(signal?.reason);
      callers.delete(caller);
      if (callers.size === 0 && this.#callers.get(id) === callers) this.#remove(id);
    });
    return settled.finally(unsubscribe);
  }

  #scheduleDispatch(): void {
    if (this.#dispatchScheduled) return;
    this.#dispatchScheduled = true;
    afterCurrentTurn(() => {
      this.#dispatchScheduled = false;
      while (this.#shouldStartPoll()) void this.#poll(this.#takeIds());
    });
  }

  #shouldStartPoll(): boolean {
    if (this.#queue.size === 0) return false;
    if (this.api.transport.isInMemory) return true;
    // Waiting for a short poll merges small polls, which frees their connections.
    const canMerge = this.#queue.size < MAX_IDS && [...this.#polls].some((poll) => poll.isMergeable);
    return this.#polls.size < MAX_POLLS && !canMerge;
  }

  #takeIds(): Set<number> {
    const ids = new Set<number>();
    let bytes = 0;
    for (const id of this.#queue) {
      bytes += String(id).length + 1;
      if (ids.size === MAX_IDS || bytes > MAX_ID_LIST_BYTES) break;
      ids.add(id);
      this.#queue.delete(id);
    }
    return ids;
  }

  async #poll(ids: Set<number>): Promise<void> {
    const waitMs = this.#chooseWaitMs(ids.size);
    const isMergeable = waitMs > 0 && waitMs < LONG_POLL_MS && this.#queue.size === 0;
    const poll = { ids, isMergeable, controller: new AbortController() };
    this.#polls.add(poll);
    try {
      const call = new Call("GET", `/v1/jobs?ids=${[...ids].join(",")}&${SELECTION}&wait_ms=${waitMs}`, { waitMs });
      const { jobs } = await this.api.sendPatiently<{ jobs: ListedJob[] }>(call, poll.controller.signal);
      // Delivering the last job of an open poll would abort the finished request, which is costly.
      this.#polls.delete(poll);
      for (const job of jobs) if (ids.delete(job.id)) this.#deliver(job);
    } catch (error) {
      this.#polls.delete(poll);
      for (const id of ids) for (const caller of this.#remove(id)) caller.reject(error);
      ids.clear();
    }
    for (const id of ids) this.#queue.add(id);
    if (this.#queue.size > 0) this.#scheduleDispatch();
  }

  #chooseWaitMs(jobCount: number): number {
    const { hasConnected, isInMemory } = this.api.transport;
    // A long poll extends its call's deadline, so it would never give up on a wrong address.
    if (!hasConnected) return 0;
    const freeConnections = MAX_POLLS - this.#polls.size - 1;
    const leavesConnection = freeConnections > Math.ceil(this.#queue.size / MAX_IDS);
    return leavesConnection || isInMemory ? LONG_POLL_MS : Math.max(MIN_SHORT_POLL_MS, jobCount);
  }

  #deliver(job: ListedJob): void {
    for (const caller of this.#remove(job.id)) {
      if ("missing" in job) caller.reject(missingError(job.id));
      else caller.resolve(job);
    }
  }

  /** Stops waiting for a job, and returns its callers. */
  #remove(id: number): Iterable<Caller> {
    const callers = this.#callers.get(id) ?? [];
    this.#callers.delete(id);
    this.#queue.delete(id);
    // An open request would keep the process alive.
    for (const poll of this.#polls) if (poll.ids.delete(id) && poll.ids.size === 0) poll.controller.abort();
    return callers;
  }
}

function missingError(id: number): RaftqError {
  const message = `cannot find job ${id}: it was deleted, or the token cannot access it`;
  return new RaftqError("not_found", message, { details: { id } });
}
