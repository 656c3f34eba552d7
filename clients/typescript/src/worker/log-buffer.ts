/** The log lines and emitted values of one job that no call has sent yet. */

const MAX_LINES_PER_CALL = 200;
const MAX_BYTES_PER_CALL = 512 * 1024;
/** Bounds memory during an outage. The server also drops the oldest lines of a long log. */
const MAX_TEXT_LINES = 20_000;

export class LogBuffer {
  appendedCount = 0;
  #lines: { json: string; isValue: boolean }[] = [];
  #valueCount = 0;

  get isEmpty(): boolean {
    return this.#lines.length === 0;
  }

  get hasValues(): boolean {
    return this.#valueCount > 0;
  }

  get removedCount(): number {
    return this.appendedCount - this.#lines.length;
  }

  /** A reader is waiting for each value, and a full call gains nothing from a delay. */
  get isUrgent(): boolean {
    return this.hasValues || this.#lines.length > MAX_LINES_PER_CALL;
  }

  appendText(text: string): void {
    if (this.#lines.length - this.#valueCount >= MAX_TEXT_LINES) {
      // Values are kept, because their reader could not tell that one is missing.
      let dropped = 0;
      this.#lines = this.#lines.filter(({ isValue }) => isValue || ++dropped > MAX_LINES_PER_CALL);
    }
    this.#lines.push({ json: JSON.stringify({ text }), isValue: false });
    this.appendedCount += 1;
  }

  appendValue(json: string): void {
    this.#lines.push({ json, isValue: true });
    this.appendedCount += 1;
    this.#valueCount += 1;
  }

  /** Removes the lines for one call, and returns them as a JSON array. */
  take(): string {
    const batch: string[] = [];
    let bytes = 0;
    for (const { json, isValue } of this.#lines) {
      bytes += Buffer.byteLength(json);
      if (batch.length === MAX_LINES_PER_CALL || (batch.length > 0 && bytes > MAX_BYTES_PER_CALL)) break;
      batch.push(json);
      if (isValue) this.#valueCount -= 1;
    }

    this.#lines.splice(0, batch.length);
    return `[${batch.join(",")}]`;
  }
}
