/**
 * The real clock and timers, which keep working while an application's tests use fake timers.
 *
 * Test frameworks replace the globals, possibly before this module loads, and some also patch the exports of
 * `node:timers`. The functions are therefore copied from that module once. ESLint forbids the globals.
 */

import { performance } from "node:perf_hooks";
import * as timers from "node:timers";

export const { setTimeout, clearTimeout, setImmediate } = timers;
const nextTick = process.nextTick.bind(process);
const RESOLVED = Promise.resolve();

const dueCallbacks = new Set<() => void>();
let fallback: NodeJS.Immediate | undefined;

/** Milliseconds on a monotonic clock. */
export function monotonicNow(): number {
  return performance.now();
}

/** Calls `callback` when no microtask is left, and before any timer or I/O. */
export function afterMicrotasks(callback: () => void): void {
  void RESOLVED.then(() => afterCurrentTurn(callback));
}

/** Calls `callback` when the current code has finished, and so have all callers that the same event has woken up. */
export function afterCurrentTurn(callback: () => void): void {
  const callOnce = (): void => {
    if (dueCallbacks.delete(callOnce)) callback();
  };
  dueCallbacks.add(callOnce);
  nextTick(callOnce);

  // Jest can fake `nextTick` before any module loads, and no module exports the original.
  fallback ??= setImmediate(() => {
    fallback = undefined;
    for (const due of [...dueCallbacks]) due();
  });
}
