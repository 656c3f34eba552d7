/**
 * Estimates whether a handler waits for something other than its steps.
 *
 * No runtime publishes that fact. But the client knows when a handler runs: at its start, and after each outcome. If
 * `process.getActiveResourcesInfo()` lists more timers or I/O after such a turn than before it, the handler has started
 * them. The estimate only delays a suspension. `SuspensionRule` deals with the work that the estimate misses, such as a
 * query on an open connection.
 *
 * Only a `setTimeout` that the handler calls in such a turn is known exactly. Later ones can belong to a library that
 * renews its timer forever.
 */

import { createHook } from "node:async_hooks";
import { currentOwner } from "../scope.js";
import { afterMicrotasks } from "../timers.js";

/** Omits the resources that are never awaited, such as the pipe that the first `console.log` opens. */
const WORK_TYPE = /^(Timeout|Process|FSReq|GetAddrInfo|Connect|TCPSocket)/;

/** Numbers of resources by type. */
type ResourceCounts = Map<string, number>;

/** Without these private fields of Node.js, a timer is only estimated. */
type Timer = NodeJS.Timeout & { _destroyed?: boolean; _repeat?: number | null };

export class OutsideWork {
  /** Enabled only during turns, because a hook slows down every timer and all I/O. */
  static readonly #timerHook = createHook({
    trackPromises: false,
    init(_id, type, _trigger, resource) {
      const work = type === "Timeout" ? OutsideWork.#turn?.owner : undefined;
      if (work && work.scope === currentOwner()) work.#timers.add(resource as Timer);
    },
  });
  /** The handler that is taking its turn, and the resources before that turn. */
  static #turn: { owner: OutsideWork; before: ResourceCounts } | undefined;
  /** False for a handler that was not expected to call a step. */
  isWatchedFromStart = false;
  /** Stays true after the work has ended, because it can lead to other work that no turn sees. */
  hasEverStarted = false;
  /** The resources that the handler has started and that may still be active. */
  readonly #started: ResourceCounts = new Map();
  readonly #timers = new Set<Timer>();

  /** `scope` is the owner of the handler's own code. */
  constructor(private readonly scope: object) {}

  /** Attributes no further resources to the handler that ran last. */
  static endTurn(): void {
    const turn = OutsideWork.#turn;
    if (!turn) return;
    OutsideWork.#turn = undefined;
    OutsideWork.#timerHook.disable();

    const started = turn.owner.#started;
    for (const [type, count] of countResources()) {
      const added = count - (turn.before.get(type) ?? 0);
      if (added > 0) started.set(type, (started.get(type) ?? 0) + added);
    }
    turn.owner.hasEverStarted ||= started.size > 0;
  }

  /** Whether the client has caused the handler's current code to run. */
  get isInTurn(): boolean {
    return OutsideWork.#turn?.owner === this;
  }

  /** The turn lasts until no microtask is left. */
  beginTurn(): void {
    OutsideWork.endTurn();
    const turn = { owner: this, before: countResources() };
    OutsideWork.#turn = turn;
    OutsideWork.#timerHook.enable();
    afterMicrotasks(() => {
      if (OutsideWork.#turn === turn) OutsideWork.endTurn();
    });
  }

  /** Whether the handler has a timer that is going to fire once, and that keeps the process alive. */
  get hasTimer(): boolean {
    for (const timer of this.#timers) {
      if (timer._destroyed === false && timer._repeat === null && timer.hasRef()) return true;
      this.#timers.delete(timer);
    }
    return false;
  }

  /** The handler has continued on its own, so one of its branches has finished some work. */
  markBranchFinished(): void {
    for (const [type, count] of this.#started) {
      if (count > 1) this.#started.set(type, count - 1);
      else this.#started.delete(type);
    }
  }

  /** The handler awaits no step, so it probably has no other branch, and has waited for all of its work. */
  markAllFinished(): void {
    this.#started.clear();
  }

  mightBePending(): boolean {
    if (this.hasTimer) return true;
    if (this.#started.size === 0) return false;

    // The counts include the rest of the process, so only a count of zero proves that the work has ended.
    const active = countResources();
    for (const type of this.#started.keys()) if (!active.has(type)) this.#started.delete(type);
    return this.#started.size > 0;
  }
}

function countResources(): ResourceCounts {
  const counts: ResourceCounts = new Map();
  // Other runtimes might not have this function.
  for (const type of process.getActiveResourcesInfo?.() ?? []) counts.set(type, (counts.get(type) ?? 0) + 1);
  for (const type of counts.keys()) if (!WORK_TYPE.test(type)) counts.delete(type);
  return counts;
}
