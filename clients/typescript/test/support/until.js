import { setTimeout as sleep } from "node:timers/promises";

const DEADLINE_MS = 60_000;

/** Polls until `probe` returns a truthy value, and returns that value. */
export async function until(probe) {
  const deadline = performance.now() + DEADLINE_MS;
  for (;;) {
    const value = await probe();
    if (value) return value;
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${probe}`);
    await sleep(10);
  }
}

/** Resolves when `signal` aborts. */
export function aborted(signal) {
  return new Promise((resolve) => (signal.aborted ? resolve() : signal.addEventListener("abort", resolve)));
}
