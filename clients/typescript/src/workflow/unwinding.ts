/**
 * Keeps the end of a run from counting as an unhandled rejection.
 *
 * The end of a run rejects every branch of the handler, including those that it has not awaited yet, and Node.js would
 * exit. So the process's events for those rejections are filtered out. A listener is no alternative: it would change how
 * the process treats all other rejections, and the application's own listeners would still be called.
 */

import { runInThisContext } from "node:vm";
import { currentOwner } from "../scope.js";
import { monotonicNow } from "../timers.js";
import { isCausedBy, RunEndedError } from "./errors.js";

/** For this long after the end of its run, a branch can also throw an error that does not name its cause. */
const UNWIND_MS = 5_000;
/** An event that tests whether `process.emit` still leads to the filter. */
const PROBE = Symbol("raftq.probe");

type Emitter = Pick<NodeJS.Process, "on"> & { emit: (event: string | symbol, ...values: unknown[]) => boolean };

const ignoredPromises = new WeakSet<object>();
let realProcess: Emitter | undefined;
let wasProbed = false;

/** The asynchronous context of one call of a handler. */
export class HandlerScope {
  unwindsUntil = 0;
  onUnhandled: ((error: unknown) => void) | undefined;

  /** `onSubmission` precedes each submission and signal of the handler's own code, and throws to refuse it. */
  constructor(readonly onSubmission: () => void) {}

  /** Must precede the rejection of the handler's steps. */
  expectRejections(): void {
    this.unwindsUntil = monotonicNow() + UNWIND_MS;
    installFilter();
  }

  catchRejections(listener: HandlerScope["onUnhandled"]): void {
    this.onUnhandled = listener;
    installFilter();
  }
}

function installFilter(): void {
  if (!realProcess) {
    // Jest gives each test a copy of `process`, on which Node.js emits nothing.
    realProcess = ((runInThisContext("globalThis.process") as unknown) ?? process) as Emitter;
    // Libraries such as signal-exit restore an older `emit` at any time. This event is the last chance to notice.
    realProcess.on("uncaughtExceptionMonitor", installFilter);
  }

  // Another library or copy of this package may have wrapped the filter, so a comparison would add layers without end.
  wasProbed = false;
  realProcess.emit(PROBE);
  if (wasProbed) return;

  const { emit } = realProcess;
  realProcess.emit = function (event, ...values) {
    wasProbed ||= event === PROBE;
    return shouldIgnore(event, values) || emit.call(this, event, ...values);
  };
}

function shouldIgnore(event: string | symbol, [subject, detail]: unknown[]): boolean {
  if (event === "rejectionHandled") return ignoredPromises.has(subject as object);
  // With `--unhandled-rejections=strict`, a rejection is raised as an exception first.
  if (event === "uncaughtException" || event === "uncaughtExceptionMonitor") {
    return detail === "unhandledRejection" && isExpected(subject);
  }
  if (event !== "unhandledRejection" || !isExpected(subject)) return false;

  ignoredPromises.add(Object(detail) as object);
  return true;
}

/** Node.js reports a rejection in the asynchronous context of the code that rejected the promise. */
function isExpected(reason: unknown): boolean {
  const owner = currentOwner();
  if (isCausedBy(RunEndedError, reason)) return true;
  if (!(owner instanceof HandlerScope)) return false;
  owner.onUnhandled?.(reason);
  return owner.onUnhandled !== undefined || monotonicNow() < owner.unwindsUntil;
}
