/**
 * Observes the promises, timers and I/O that a handler creates outside its steps. A workflow needs them for two reasons.
 *
 * **Pending work.** A run must not suspend while its handler waits for something other than a step. The promise of an
 * async function, `then` or `Promise.all` only waits for other promises. Any other wait ends in a promise that was made
 * with `new Promise`, a promise from outside the handler, or a resource of Node.js.
 *
 * **Unwinding.** The end of a run rejects every branch of the handler, including those that it has not awaited yet, and
 * Node.js would exit. So each of these promises gets a rejection handler. Filtering `unhandledRejection` events is no
 * alternative: libraries replace `process.emit`, and strict mode and Jest act before any filter does.
 */

import * as asyncHooks from "node:async_hooks";
import * as v8 from "node:v8";
import { monotonicNow, setTimeout } from "../timers.js";
import { StepPromise } from "./promises.js";
import { outsideHandler, scope } from "../scope.js";

/** Bounds what the observation costs a handler that might never call a step. */
const MAX_PROMISES_BEFORE_STEP = 2_000;
/** How long after the rejection of a step the promises that settle in its handler get a rejection handler. */
const UNWIND_MS = 5_000;
/** Without a list of the handler's promises, slow `finally` blocks need this time. */
const UNOBSERVED_UNWIND_MS = 600_000;
const MIN_RESOURCES_TO_PRUNE = 64;
const REQUEST_TYPES = new Set(["FSREQPROMISE", "FSREQCALLBACK", "GETADDRINFOREQWRAP", "TCPCONNECTWRAP"]);
const HANDLE_TYPES = new Set(["Timeout", "Immediate", "PROCESSWRAP"]);
/** With these helpers, compilers turn an async function into a call of `new Promise`. */
const ASYNC_FUNCTION_HELPERS = new Set(["__awaiter", "__async"]);

interface PromiseRecord {
  readonly observer: HandlerObserver;
  isAwaited: boolean;
  isSettled: boolean;
}

/** A timer or a child process. */
interface Handle {
  hasRef?(): boolean;
  _destroyed?: boolean;
  _repeat?: number | null;
}

interface Resource {
  isActive(): boolean;
  /** An interval never ends, so it is pending work only while its promise is. */
  repeats: boolean;
  /** The promise whose executor seems to have created the resource. */
  promise: PromiseRecord | undefined;
}

const records = new WeakMap<object, PromiseRecord>();
const activeRequests = new Set<number>();
let openObservers = 0;
let keepHooksUntil = 0;
let removeHooks: (() => void) | undefined;
let lacksHooks = false;

export class HandlerObserver {
  /** Set while everything that the handler has started is known. */
  #pending: { promises: Set<object>; external: Set<PromiseRecord>; resources: Resource[] } | undefined;
  #promiseBudget = MAX_PROMISES_BEFORE_STEP;
  #pruneAt = MIN_RESOURCES_TO_PRUNE;
  #latestExternal: { record: PromiseRecord; executionId: number } | undefined;
  #unwindMs = UNOBSERVED_UNWIND_MS;
  #unwindsUntil = 0;

  /** Bun and Deno have no promise hooks. */
  static get isSupported(): boolean {
    return !lacksHooks;
  }

  get isObserving(): boolean {
    return this.#pending !== undefined;
  }

  /** Must precede the handler, and be followed by `stop`. */
  start(): void {
    if (!installHooks()) return;
    openObservers += 1;
    this.#pending = { promises: new Set(), external: new Set(), resources: [] };
  }

  /** Lifts the limit on the observed promises. */
  markAsWorkflow(): void {
    this.#promiseBudget = Infinity;
  }

  stop(): void {
    if (this.#pending) openObservers -= 1;
    this.#pending = undefined;
  }

  /** Whether the handler might be waiting for something other than its steps. */
  mightHaveWork(): boolean {
    for (const record of this.#pending?.external ?? []) if (record.isAwaited) return true;
    return this.#activeResources().some((resource) => !resource.repeats);
  }

  /**
   * Whether the handler awaits a timer, a process or a request. A promise alone proves nothing, because
   * another branch might resolve it after a step, and a resource alone might belong to a connection pool.
   */
  hasWork(): boolean {
    return this.#activeResources().some(({ promise }) => promise?.isAwaited && !promise.isSettled);
  }

  /** Keeps the rejections that follow from the end of the run from counting as unhandled. */
  expectRejections(): void {
    if (this.#pending) this.#unwindMs = UNWIND_MS;
    for (const promise of this.#pending?.promises ?? []) ignoreRejection(promise);
    this.stop();
    this.#unwindsUntil = monotonicNow() + this.#unwindMs;
    keepHooksUntil = Math.max(keepHooksUntil, this.#unwindsUntil);
    installHooks();
  }

  addPromise(promise: object, parent: object | undefined): void {
    if (!this.#pending) return;
    if (--this.#promiseBudget < 0) return this.stop();
    const hasForeignParent = parent !== undefined && !records.has(parent) && !(parent instanceof StepPromise);
    const record = { observer: this, isAwaited: hasForeignParent, isSettled: false };
    records.set(promise, record);
    this.#pending.promises.add(promise);
    if (hasForeignParent) this.#pending.external.add(record);
    if (parent !== undefined || !isConstructingPromise()) return;
    this.#pending.external.add(record);
    this.#latestExternal = { record, executionId: asyncHooks.executionAsyncId() };
  }

  removePromise(promise: object, record: PromiseRecord): void {
    record.isSettled = true;
    this.#pending?.promises.delete(promise);
    this.#pending?.external.delete(record);
  }

  addResource(isActive: () => boolean, repeats: boolean): void {
    if (!this.#pending) return;
    if (this.#pending.resources.length >= this.#pruneAt) {
      this.#pruneAt = MIN_RESOURCES_TO_PRUNE + 2 * this.#activeResources().length;
    }
    const latest = this.#latestExternal;
    const promise = latest?.executionId === asyncHooks.executionAsyncId() ? latest.record : undefined;
    this.#latestExternal = undefined;
    this.#pending.resources.push({ isActive, repeats, promise });
  }

  /** Called for each promise that settles in the handler's code. */
  onSettling(promise: object): void {
    if (this.#unwindsUntil === 0 || monotonicNow() > this.#unwindsUntil) return;
    // V8 is still settling the promise. Node.js looks for unhandled rejections only after all microtasks.
    outsideHandler(() => void Promise.resolve().then(() => ignoreRejection(promise)));
  }

  #activeResources(): Resource[] {
    if (!this.#pending) return [];
    this.#pending.resources = this.#pending.resources.filter((resource) => resource.isActive());
    return this.#pending.resources;
  }
}

/** The hooks slow down every promise of the process, so they are removed when no handler needs them. */
function installHooks(): boolean {
  if (removeHooks || lacksHooks) return !lacksHooks;
  try {
    const stop = v8.promiseHooks.createHook({ init: onPromiseCreated, settled: onPromiseSettled }) as () => void;
    const after = (id: number): void => void activeRequests.delete(id);
    const hook = asyncHooks.createHook({ init: onResourceCreated, after }).enable();
    removeHooks = () => {
      stop();
      hook.disable();
      activeRequests.clear();
    };
    outsideHandler(removeHooksWhenUnused);
  } catch {
    lacksHooks = true;
  }
  return !lacksHooks;
}

function removeHooksWhenUnused(): void {
  setTimeout(() => {
    if (openObservers > 0 || monotonicNow() < keepHooksUntil) return removeHooksWhenUnused();
    removeHooks?.();
    removeHooks = undefined;
  }, UNWIND_MS).unref();
}

function currentObserver(): HandlerObserver | undefined {
  const owner = scope.getStore();
  return owner instanceof HandlerObserver ? owner : undefined;
}

function onPromiseCreated(promise: object, parent: object | undefined): void {
  const parentRecord = parent && records.get(parent);
  if (parentRecord) parentRecord.isAwaited = true;
  currentObserver()?.addPromise(promise, parent);
}

function onPromiseSettled(promise: object): void {
  const record = records.get(promise);
  record?.observer.removePromise(promise, record);
  currentObserver()?.onSettling(promise);
}

function onResourceCreated(id: number, type: string, _trigger: number, handle: Handle): void {
  if (type === "PROMISE") return;
  const observer = currentObserver();
  if (!observer?.isObserving) return;
  if (REQUEST_TYPES.has(type)) {
    activeRequests.add(id);
    observer.addResource(() => activeRequests.has(id), false);
  } else if (HANDLE_TYPES.has(type)) {
    observer.addResource(() => !handle._destroyed && handle.hasRef?.() === true, Boolean(handle._repeat));
  }
}

/** The hook does not say how a promise was made, so only the stack tells `new Promise` from an async function. */
function isConstructingPromise(): boolean {
  // eslint-disable-next-line @typescript-eslint/unbound-method -- The function is only put back.
  const { prepareStackTrace, stackTraceLimit } = Error;
  const holder: { stack?: NodeJS.CallSite[] } = {};
  // `Reflect.set` does not throw if the intrinsics are frozen.
  Reflect.set(Error, "prepareStackTrace", (_: Error, frames: NodeJS.CallSite[]) => frames);
  Reflect.set(Error, "stackTraceLimit", 3);
  Error.captureStackTrace(holder, onPromiseCreated);
  const frames = holder.stack;
  Reflect.set(Error, "prepareStackTrace", prepareStackTrace);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  if (!Array.isArray(frames)) return true;
  const [maker, caller] = frames.filter((frame) => frame.getFileName() !== "node:internal/promise_hooks");
  const name = maker?.getFunctionName();
  return (
    (name === "Promise" || name === "withResolvers") && !ASYNC_FUNCTION_HELPERS.has(caller?.getFunctionName() ?? "")
  );
}

function ignoreRejection(promise: object): void {
  try {
    outsideHandler(() => void Promise.prototype.then.call(promise, undefined, () => undefined));
  } catch {
    // A subclass of `Promise` with its own constructor arguments cannot be derived from. No step rejects such a promise.
  }
}
