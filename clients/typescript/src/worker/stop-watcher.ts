/** Follows the cluster's list of stop requests for one worker. */

import { pause } from "../signals.js";
import type { StopList } from "../wire.js";
import type { StopCause } from "./protocol.js";
import type { WorkerApi } from "./worker-api.js";

const RETRY_MS = 1_000;

export interface StopListener {
  /** Called after each poll, including a failed one. */
  onPolled: () => void;
  /** Called for the first of consecutive errors. */
  onError: (error: unknown) => void;
}

export class StopWatcher {
  #version: StopList["version"] = 0;
  #causesByLease = new Map<number, StopCause | "recall">();
  #polling = false;
  #failing = false;

  constructor(
    private readonly api: WorkerApi,
    private readonly listener: StopListener,
    private readonly exiting: AbortSignal,
  ) {}

  /** Looks up a lease in the latest list, which can arrive before the lease's grant. */
  causeOf(lease: number): StopCause | "recall" | undefined {
    return this.#causesByLease.get(lease);
  }

  /** Starts a poll unless one is open. */
  watch(): void {
    if (!this.#polling) void this.#poll();
  }

  async #poll(): Promise<void> {
    this.#polling = true;
    try {
      const { version, stops } = await this.api.pollStops(this.#version);
      this.#causesByLease = new Map(
        stops.flatMap(({ lease, stop }) =>
          stop === "canceled" || stop === "timeout" || stop === "recall" ? [[lease, stop]] : [],
        ),
      );
      this.#version = version;
      this.#failing = false;
    } catch (error) {
      if (!this.#failing && !this.exiting.aborted) this.listener.onError(error);
      this.#failing = true;
      await pause(RETRY_MS, this.exiting);
    }

    this.#polling = false;
    this.listener.onPolled();
  }
}
