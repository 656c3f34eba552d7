import { randomUUID } from "node:crypto";

/**
 * Generates idempotency keys of the form `NAME/N`.
 *
 * The cluster keeps only the last 1,024 numbers of a name. A name therefore serves one request at a time, so that fast
 * requests cannot push the key of a slow request out of that window.
 */
export class KeyPool {
  readonly #unused: string[] = [];

  take(): string {
    return this.#unused.pop() ?? `${randomUUID()}/1`;
  }

  /** Makes the key's name available again. Call this only when `key` will never be retried. */
  recycle(key: string): void {
    const [name, number] = key.split("/") as [string, string];
    this.#unused.push(`${name}/${Number(number) + 1}`);
  }
}
