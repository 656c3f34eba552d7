/** Learns of the waits that end while a job is running. */

import { pause } from "../signals.js";
import type { WireStepPage } from "../wire.js";
import { readPages, type StepHistory } from "./history.js";

/** Bounds how long a frozen node can hide the end of a wait. */
const POLL_MS = 5_000;
const RETRY_MS = 500;

export interface ReplayQuery {
  since?: string | undefined;
  after?: string | undefined;
  wait_ms?: number | undefined;
  yield_to?: string | undefined;
}

export type ReplayReader = (query: ReplayQuery, signal?: AbortSignal) => Promise<WireStepPage>;

interface Poll {
  since: string | undefined;
  yieldTo: string | undefined;
  controller: AbortController;
}

export class WaitFollower {
  #poll: Poll | undefined;

  /** `onPolled` receives no pages if the poll has failed, or if the history has changed since the poll began. */
  constructor(
    private readonly history: StepHistory,
    private readonly read: ReplayReader,
    private readonly onPolled: (pages: WireStepPage[] | undefined) => void,
  ) {}

  /**
   * Keeps one poll open. With `yieldTo`, the poll also ends if one of those queues has a job that is ready. With a positive
   * `pauseMs`, it waits here instead of at the node, and holds no connection in that time.
   */
  follow(yieldTo: string | undefined, pauseMs: number): void {
    const since = this.history.version;
    // The poll of an older version is about to return, and aborting it would close its connection.
    if (this.#poll && (this.#poll.yieldTo === yieldTo || this.#poll.since !== since)) return;
    this.stop();
    this.#poll = { since, yieldTo, controller: new AbortController() };
    void this.#run(this.#poll, pauseMs);
  }

  stop(): void {
    this.#poll?.controller.abort();
    this.#poll = undefined;
  }

  async #run(poll: Poll, pauseMs: number): Promise<void> {
    const { since, yieldTo, controller } = poll;
    const { signal } = controller;
    let pages: WireStepPage[] | undefined;
    try {
      if (pauseMs > 0) await pause(pauseMs, signal);
      const first = await this.read({ since, wait_ms: pauseMs > 0 ? undefined : POLL_MS, yield_to: yieldTo }, signal);
      pages = await readPages(first, (after) => this.read({ since, after }, signal));
    } catch {
      // The lease keeper reports outages and lost leases, and a suspension requeues the job if it has missed a change.
      await pause(RETRY_MS, signal);
    }

    if (this.#poll !== poll) return;
    this.#poll = undefined;
    this.onPolled(since === this.history.version ? pages : undefined);
  }
}
