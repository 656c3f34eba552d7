// Limits how often the UI repeats an expensive query.

/** Faster queries are repeated on every refresh. */
const EXPENSIVE_MS = 250;
/** After an expensive query, the UI waits this many times as long as the query took, which bounds the load on the server. */
const IDLE_FACTOR = 8;
const MAX_AGE_MS = 30_000;

// A user's action requests a refresh, and its effect must be visible immediately.
let generation = 0;
addEventListener("refresh", () => {
  generation += 1;
});

/** @template T */
export class QueryCache {
  /** @type {{ key: string, generation: number, expiresAt: number, value: T } | null} */
  #entry = null;
  #minAgeMs;

  constructor(minAgeMs = 0) {
    this.#minAgeMs = minAgeMs;
  }

  /**
   * Returns the cached value, or loads a new value if the key changed or the cached value expired.
   * @param {string} key
   * @param {() => Promise<T>} load
   */
  async get(key, load) {
    const entry = this.#entry;
    if (entry?.key === key && entry.generation === generation && Date.now() < entry.expiresAt) return entry.value;
    const started = { at: Date.now(), generation };
    const value = await load();
    const elapsedMs = Date.now() - started.at;
    const idleMs = elapsedMs < EXPENSIVE_MS ? 0 : Math.min(MAX_AGE_MS, IDLE_FACTOR * elapsedMs);
    const ageMs = Math.max(this.#minAgeMs, idleMs);
    this.#entry = { key, generation: started.generation, expiresAt: Date.now() + ageMs, value };
    return value;
  }
}
