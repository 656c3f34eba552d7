/** Helpers for `AbortSignal`. */

import { clearTimeout, setTimeout } from "./timers.js";

const listenersBySignal = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `listener` when `signal` aborts, or immediately if `signal` is already aborted. Returns the function that
 * unsubscribes.
 *
 * All subscribers share one event listener, because applications pass one signal to thousands of concurrent calls and
 * Node.js scans all of a signal's listeners to add or remove one.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  if (!signal || signal.aborted) return () => undefined;
  const listeners = listenersBySignal.get(signal) ?? subscribe(signal);
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Runs `action` with a controller that aborts as soon as any of `signals` aborts. `AbortSignal.any` is slower. */
export async function withLinkedController<T>(
  signals: (AbortSignal | undefined)[],
  action: (controller: AbortController) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const subscriptions = signals.map((signal) => onAbort(signal, () => controller.abort(signal?.reason)));
  try {
    return await action(controller);
  } finally {
    for (const unsubscribe of subscriptions) unsubscribe();
  }
}

/** Waits for `ms`, or until `signal` aborts. Never rejects. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => {
      unsubscribe();
      resolve();
    }, ms);
    const unsubscribe = onAbort(signal, () => {
      clearTimeout(timer);
      resolve();
    });
  });
}

function subscribe(signal: AbortSignal): Set<() => void> {
  const listeners = new Set<() => void>();
  listenersBySignal.set(signal, listeners);
  signal.addEventListener("abort", () => listeners.forEach((listener) => listener()), { once: true });
  return listeners;
}
