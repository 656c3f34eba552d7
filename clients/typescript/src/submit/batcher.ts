/**
 * Merges concurrent submissions into one request.
 *
 * There is no timer. The batcher sends as soon as the current synchronous code has finished, and calls accumulate only
 * while the maximum number of requests is in flight. All calls have the same timeout and are sent in order, so a queued
 * call never waits for a request that has a later deadline.
 */

import { hasCode } from "../errors.js";
import { onAbort } from "../signals.js";
import { afterCurrentTurn, monotonicNow } from "../timers.js";
import { Call, type Transport } from "../transport/call.js";
import { MIN_TRY_MS } from "../transport/connection.js";
import { type Arrival, neverSentError, QueueClock } from "../transport/queue-clock.js";
import type { SubmitResult } from "../wire.js";
import { readSubmission } from "./response.js";

export const MAX_BATCH_ITEMS = 1_000;
/** Leaves room for the JSON around the items within 8 MiB. */
export const MAX_BATCH_BYTES = 8 * 1024 * 1024 - 256 * 1024;
/** The leader pipelines writes, so a call need not wait for the commits of earlier batches. */
const MAX_IN_FLIGHT = 8;

interface Entry {
  spec: string;
  arrival: Arrival;
  /** Fixed while the entry is in a request. */
  deadline: number;
  /** The most entries that can share this entry's request. Reduced when a merged request is rejected as a whole. */
  maxBatchItems: number;
  settled: boolean;
  resolve(result: SubmitResult): void;
  reject(error: unknown): void;
}

/** A request can name only one job as its sender, so each running job has its own batcher while it has calls in progress. */
export class SubmitBatchers {
  readonly #outsideJobs: SubmitBatcher;
  readonly #ofJobs = new Map<number, { batcher: SubmitBatcher; calls: number }>();

  constructor(
    private readonly transport: Transport,
    private readonly timeoutMs: number,
  ) {
    this.#outsideJobs = new SubmitBatcher(transport, timeoutMs);
  }

  submit(spec: string, signal: AbortSignal | undefined, parentJob: number | undefined): Promise<SubmitResult> {
    if (parentJob === undefined) return this.#outsideJobs.submit(spec, signal);

    const sender = this.#ofJobs.get(parentJob) ?? {
      batcher: new SubmitBatcher(this.transport, this.timeoutMs, parentJob),
      calls: 0,
    };
    this.#ofJobs.set(parentJob, sender);
    sender.calls += 1;
    return sender.batcher.submit(spec, signal).finally(() => {
      sender.calls -= 1;
      if (sender.calls === 0) this.#ofJobs.delete(parentJob);
    });
  }
}

export class SubmitBatcher {
  readonly #clock: QueueClock;
  #queue: Entry[] = [];
  #inFlight = 0;
  #flushScheduled = false;

  constructor(
    private readonly transport: Transport,
    timeoutMs: number,
    private readonly parentJob?: number,
  ) {
    this.#clock = new QueueClock(timeoutMs);
  }

  submit(spec: string, signal: AbortSignal | undefined): Promise<SubmitResult> {
    let entry!: Entry;
    const result = new Promise<SubmitResult>((resolve, reject) => {
      const arrival = this.#clock.arrive();
      entry = { spec, arrival, deadline: Infinity, maxBatchItems: MAX_BATCH_ITEMS, settled: false, resolve, reject };
    });
    this.#queue.push(entry);
    this.#scheduleFlush();
    return signal ? result.finally(onAbort(signal, () => reject(entry, signal.reason))) : result;
  }

  #scheduleFlush(): void {
    if (this.#flushScheduled) return;
    this.#flushScheduled = true;
    afterCurrentTurn(() => {
      this.#flushScheduled = false;
      while (this.#inFlight < MAX_IN_FLIGHT && this.#queue.length > 0) {
        const batch = this.#takeBatch();
        if (batch.length > 0) void this.#send(batch);
      }
    });
  }

  #takeBatch(): Entry[] {
    const batch: Entry[] = [];
    let bytes = 0;
    let maxItems = MAX_BATCH_ITEMS;
    let taken = 0;
    for (const entry of this.#queue) {
      if (!entry.settled) {
        bytes += Buffer.byteLength(entry.spec);
        maxItems = Math.min(maxItems, entry.maxBatchItems);
        if (batch.length >= maxItems || (batch.length > 0 && bytes > MAX_BATCH_BYTES)) break;
        entry.deadline = this.#clock.deadlineOf(entry.arrival);
        batch.push(entry);
      }
      taken += 1;
    }
    this.#queue.splice(0, taken);
    return batch;
  }

  async #send(batch: Entry[]): Promise<void> {
    this.#inFlight += 1;
    try {
      await this.#deliver(batch);
    } catch (error) {
      this.#clock.recordResponse();
      if (batch.length > 1 && hasCode(error, "invalid", "too_large")) {
        // Halving finds a size that a proxy accepts. Only separate requests find an invalid job.
        const maxBatchItems = error.code === "too_large" ? Math.ceil(batch.length / 2) : 1;
        for (const entry of batch) entry.maxBatchItems = maxBatchItems;
        this.#queue = [...batch, ...this.#queue];
      } else {
        for (const entry of batch) reject(entry, error);
      }
    } finally {
      this.#inFlight -= 1;
      this.#scheduleFlush();
    }
  }

  async #deliver(batch: Entry[]): Promise<void> {
    const body = `{"jobs":[${batch.map((entry) => entry.spec).join(",")}]}`;
    const call = new Call("POST", "/v1/jobs", { body, parentJob: this.parentJob });
    for (let waiting = batch; waiting.length > 0; waiting = waiting.filter((entry) => !entry.settled)) {
      const deadline = Math.min(...waiting.map((entry) => entry.deadline));
      try {
        const results = readSubmission(await this.transport.send(call, deadline), batch.length);
        this.#clock.recordResponse();
        results.forEach((result, index) => batch[index]?.resolve(result));
        return;
      } catch (error) {
        if (!call.expired) throw error;
        rejectExpired(waiting, error);
        for (const entry of this.#queue) entry.deadline = this.#clock.deadlineOf(entry.arrival);
        rejectExpired(this.#queue, call.uncertain ? neverSentError() : error);
        // An uncertain batch must be retried unchanged. Any other batch must not be sent again, because it contains
        // jobs whose callers were just told that nothing was submitted.
        if (!call.uncertain) {
          this.#queue = [...waiting, ...this.#queue];
          return;
        }
      }
    }
  }
}

function reject(entry: Entry, error: unknown): void {
  entry.settled = true;
  entry.reject(error);
}

function rejectExpired(entries: Entry[], error: unknown): void {
  const cutoff = monotonicNow() + MIN_TRY_MS;
  for (const entry of entries) if (entry.deadline <= cutoff) reject(entry, error);
}
