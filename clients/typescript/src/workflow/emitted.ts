/**
 * Keeps a replay from repeating the values that earlier runs have sent.
 *
 * Only the count and the checksum in the grant prove that a value was sent. The position of the replay does not,
 * because a deploy or the timing of branches can put a new value before a stored step.
 */

import { createHash } from "node:crypto";
import type { WireReceipt, WireReplay } from "../wire.js";

/** The values that one run emits outside steps. */
export class EmittedValues {
  #count = 0;
  #checksum = 0;
  /** Whether the run can still reach the count at which the checksums are compared. */
  #awaitsProof: boolean;
  /** The values of the replay, which the proof discards. */
  #withheld: string[] = [];
  /** The values after the replay, which wait only so that they do not overtake the withheld ones. */
  #queued: string[] = [];

  constructor(
    private readonly earlier: WireReplay,
    private readonly send: (json: string) => void,
  ) {
    this.#awaitsProof = Boolean(earlier.emitted);
  }

  add(json: string, { isReplaying }: { isReplaying: boolean }): void {
    this.#count++;
    this.#checksum = (this.#checksum + createHash("sha256").update(json).digest().readUInt32BE()) >>> 0;
    (isReplaying ? this.#withheld : this.#queued).push(json);

    if (this.#count === this.earlier.emitted) {
      this.#awaitsProof = false;
      if (this.#checksum === this.earlier.checksum) this.#withheld = [];
    }
    if (!this.#awaitsProof || this.#withheld.length === 0) this.flush();
  }

  /** Stops waiting for the proof, and sends every value that is left. */
  flush(): void {
    this.#awaitsProof = false;
    for (const json of this.#withheld.splice(0)) this.send(json);
    for (const json of this.#queued.splice(0)) this.send(json);
  }

  /** A receipt is the next run's proof, so it must not count a value that is still withheld. */
  flushForReceipt(): WireReceipt {
    this.flush();
    return { emitted: this.#count, checksum: this.#checksum };
  }
}
