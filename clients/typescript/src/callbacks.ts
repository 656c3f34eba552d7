/**
 * Runs the code of many jobs in consecutive callbacks of the event loop.
 *
 * Each job gets its own callback, so that its microtasks end before the next job's code begins. The jobs of a *batch*
 * still report their outcomes together, which saves messages between threads, requests and log entries.
 */

import { afterCurrentTurn, monotonicNow, setImmediate } from "./timers.js";

/** Sharing a request is not worth waiting for a series of handlers that block the event loop. */
const MAX_BATCH_MS = 100;

type Callback = () => void;

let currentBatch: { endsAt: number; deferred: Callback[] } | undefined;

export function scheduleEach(callbacks: readonly Callback[]): void {
  // The last callback keeps the process alive for all. `OutsideWork` would have to scan each one that has a reference.
  const immediates = callbacks.map((callback) => setImmediate(callback).unref());
  immediates.at(-1)?.ref();
}

export function scheduleBatch(callbacks: readonly Callback[]): void {
  if (callbacks.length > 0) scheduleEach([...callbacks.map((callback) => () => runInBatch(callback)), endBatch]);
}

/** Calls `callback` after the current batch, or after the current turn if no batch is running. */
export function afterBatch(callback: Callback): void {
  if (currentBatch) currentBatch.deferred.push(callback);
  else afterCurrentTurn(callback);
}

function runInBatch(callback: Callback): void {
  const now = monotonicNow();
  if (currentBatch && now >= currentBatch.endsAt) endBatch();

  currentBatch ??= { endsAt: now + MAX_BATCH_MS, deferred: [] };
  callback();
}

function endBatch(): void {
  const deferred = currentBatch?.deferred ?? [];
  currentBatch = undefined;
  for (const callback of deferred) callback();
}
