/** Gives each value that a run emits outside steps its place, by which the cluster recognizes those of earlier runs. */

import type { WireReplay } from "../wire.js";

export class EmittedValues {
  count = 0;
  #place = 0;
  readonly #counts = new Map<number, number>();
  readonly #lastPlace: number;
  /** An earlier run had emitted this many values, and had nothing left to do, when it reached `#settledPlace`. */
  readonly #settledCount: number;
  readonly #settledPlace: number;
  /** The values of the replay, which wait until the counts are known. */
  #held: { after: number; number: number; json: string }[] = [];
  /** The places that a concurrent branch could have filled with a new value, and whether such a branch was seen. */
  #isSettled: boolean;
  #unsettled = new Set<number>();
  #hasRaced = false;
  /** Up to this place, an earlier run had work left that could emit more values. */
  readonly #unfinishedPlace: number;

  constructor(
    replay: WireReplay,
    private readonly send: (json: string) => void,
  ) {
    this.#lastPlace = replay.last_place ?? -1;
    this.#settledCount = replay.emitted ?? 0;
    this.#isSettled = this.#settledCount > 0;
    this.#settledPlace = this.#isSettled ? (replay.received ?? 0) : -1;
    this.#unfinishedPlace = replay.emitted === 0 ? (replay.received ?? -1) : -1;
  }

  onDelivered(order: number): void {
    if (order < 0) return;
    this.#place = order + 1;
    this.#isSettled &&= this.#place <= this.#settledPlace;
  }

  /** Marks a moment at which the handler's code has stopped, unless another branch is working outside steps. */
  onPaused(hasPendingWork: () => boolean): void {
    this.#hasRaced ||= this.#unsettled.size > 0 && hasPendingWork();
  }

  add(json: string): void {
    const after = this.#place;
    const number = this.#counts.get(after) ?? 0;
    if (after <= this.#lastPlace) {
      this.#held.push({ after, number, json });
      if (!this.#isSettled) this.#unsettled.add(after);
    } else {
      this.flush();
      this.#sendAt(json, { after, number, uncertain: this.count < this.#settledCount });
    }

    this.#counts.set(after, number + 1);
    this.count++;
  }

  /** Sends the held values, unless they are all that an earlier run has sent. */
  flush(): void {
    if (this.#held.length === 0) return;
    const held = this.#held.splice(0);
    const ambiguous = this.#hasRaced ? this.#unsettled : new Set<number>();
    this.#unsettled = new Set();
    const isSettled = held.every(({ after }) => after <= this.#settledPlace && !ambiguous.has(after));
    if (isSettled && this.count === this.#settledCount) return;

    // Values can have moved between places, so an equal count at one place proves nothing if the total has changed.
    const total = [...this.#counts].reduce((sum, [after, count]) => sum + (after <= this.#settledPlace ? count : 0), 0);
    const hasShifted = this.#settledCount > 0 && this.#settledPlace <= this.#place && total !== this.#settledCount;
    for (const { after, number, json } of held) {
      const isAmbiguous = hasShifted || ambiguous.has(after) || after <= this.#unfinishedPlace;
      const count = isAmbiguous ? undefined : this.#counts.get(after);
      this.#sendAt(json, { after, number, count, uncertain: count === undefined || after > this.#settledPlace });
    }
  }

  #sendAt(json: string, place: object): void {
    this.send(`{"value":${json},"place":${JSON.stringify(place)}}`);
  }
}
