/**
 * Checks that earlier runs have really sent the values that a replay withholds.
 *
 * The position of a replay cannot prove that, because a run can end while one of its branches is working outside steps.
 */

import { createHash } from "node:crypto";
import type { WireReceipt, WireReplay } from "../wire.js";

/** The values that one run emits outside steps. */
export class EmittedValues {
  #count = 0;
  #checksum = 0;
  /** The withheld values, until the checksum confirms that an earlier run has sent them. */
  #unconfirmed: string[] = [];
  /** Whether a different checksum can mean a new value. Otherwise, a value has only changed, as a timestamp does. */
  #mightHaveNewValues = false;

  constructor(
    private readonly earlier: WireReplay | undefined,
    private readonly send: (json: string) => void,
  ) {}

  get receiptFields(): WireReceipt {
    return { emitted: this.#count, checksum: this.#checksum };
  }

  /** Sends a value unless an earlier run appears to have sent it. Returns whether it was sent. */
  add(json: string, { isReplaying, dependsOnTiming }: { isReplaying: boolean; dependsOnTiming: boolean }): boolean {
    this.#count++;
    this.#checksum = (this.#checksum + createHash("sha256").update(json).digest().readUInt32BE()) >>> 0;

    const earlierCount = this.earlier?.emitted ?? Infinity;
    const isAdditional = this.#count > earlierCount;
    this.#mightHaveNewValues ||= dependsOnTiming || (isReplaying && isAdditional);
    const isWithheld = isReplaying && !isAdditional;
    if (isWithheld && earlierCount < Infinity) this.#unconfirmed.push(json);

    if (this.#count === earlierCount && this.#checksum === this.earlier?.checksum) this.#unconfirmed = [];
    else if (this.#count >= earlierCount) this.repeatIfInDoubt();

    if (!isWithheld) this.send(json);
    return !isWithheld;
  }

  /** Call this when no further value can confirm the withheld ones. */
  repeatIfInDoubt(): void {
    if (this.#mightHaveNewValues) for (const json of this.#unconfirmed.splice(0)) this.send(json);
  }
}
