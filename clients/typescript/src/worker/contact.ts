/** Tells when a worker has lost contact with the cluster for long enough to alert someone, and when it has recovered. */

import type { Outage } from "../transport/call.js";
import type { WireError } from "../wire.js";

export class ContactMonitor {
  /** When the outage began that was reported and has not ended. */
  #reportedSince: number | undefined;

  constructor(private readonly timeoutMs: number) {}

  /** Returns the report that is due. Each outage has at most one report of its start and one of its end. */
  check(outage: Outage | undefined, now: number): WireError | undefined {
    if (this.#reportedSince !== undefined) {
      if (outage?.since === this.#reportedSince) return undefined;
      const message = `the worker has reached the cluster again after ${secondsSince(this.#reportedSince, now)} s`;
      this.#reportedSince = undefined;
      return { code: "contact_restored", message };
    }

    if (!outage || now < outage.since + this.timeoutMs) return undefined;
    this.#reportedSince = outage.since;
    const message = `the worker has had no contact with the cluster for ${secondsSince(outage.since, now)} s, and keeps trying: ${outage.cause.message}`;
    return { code: "contact_lost", message, details: { cause: outage.cause.code } };
  }
}

function secondsSince(time: number, now: number): number {
  return Math.round((now - time) / 1_000);
}
