/**
 * Decides when a handler receives the outcomes of its steps.
 *
 * Each outcome gets its own turn of the event loop, in the first run and in every replay. The handler has therefore
 * reacted to one outcome before it receives the next, which makes a race deterministic.
 */

import { scheduleBatch, scheduleEach } from "../callbacks.js";
import { clearTimeout, monotonicNow, setImmediate, setTimeout } from "../timers.js";
import { MAX_TIMER_MS } from "../validate.js";
import type { StepType } from "../wire.js";
import type { StepOutcome } from "./history.js";
import { OutsideWork } from "./outside-work.js";
import { StepPromise } from "./promises.js";
import { outsideHandler } from "../scope.js";

/** Steps recorded in one callback share a request. The limit lets one batch commit while the next batch runs. */
const TURNS_PER_CALLBACK = 64;

/** What a replay compares with a step's record. */
export interface StepIdentity {
  readonly name: string;
  readonly type: StepType;
  readonly childCount: number;
  readonly signal?: string | undefined;
  readonly digest?: string | undefined;
}

/** A step that the handler has called. */
export interface PendingStep extends StepIdentity {
  readonly promise: StepPromise<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  isAwaited: boolean;
  /** Set once the promise has settled, to the number of steps that settled before it. */
  position?: number;
  /** Whether the step has lost a race in this run. */
  isAbandoned?: boolean;
  /** The races that this step is part of. They are called before the handler continues. */
  listeners?: (() => void)[];
}

export interface Delivery {
  step: PendingStep;
  outcome: StepOutcome;
  order: number;
}

export interface SchedulerListener {
  /** Returns when to ask again if this outcome has to wait. */
  holdUntil(delivery: Delivery): number | undefined;
  onDelivered(delivery: Delivery): void;
  hasStepToStart(): boolean;
  /** Called when no outcome can be delivered. */
  onIdle(): void;
}

export class StepScheduler {
  /** The schedulers that share the next callback, until the group is full. Their order does not matter. */
  static #openGroup: StepScheduler[] | undefined;
  /** The steps whose promises have not settled, by name. */
  readonly pending = new Map<string, PendingStep>();
  /** When the handler last called a step or received an outcome. */
  activeAt = monotonicNow();
  /** In ascending order. */
  #deliveries: Delivery[] = [];
  #settledCount = 0;
  #turnScheduled = false;
  #timer: NodeJS.Timeout | undefined;
  #timerAt = Infinity;

  constructor(
    private readonly work: OutsideWork,
    private readonly listener: SchedulerListener,
  ) {}

  get hasDeliveries(): boolean {
    return this.#deliveries.length > 0;
  }

  get hasAwaitedStep(): boolean {
    for (const step of this.pending.values()) if (step.isAwaited) return true;
    return false;
  }

  /** Returns a step that is not pending yet. */
  create({ name, type, childCount, signal, digest }: StepIdentity): PendingStep {
    let settlers!: Pick<PendingStep, "resolve" | "reject">;
    const promise = new StepPromise<unknown>(
      (resolve, reject) => (settlers = { resolve, reject }),
      () => {
        this.#onHandlerActive();
        step.isAwaited = true;
        if (step.position === undefined) this.scheduleTurn();
      },
    );

    const { resolve, reject } = settlers;
    const step: PendingStep = { name, type, childCount, signal, digest, promise, resolve, reject, isAwaited: false };
    promise.step = step;
    return step;
  }

  add(step: PendingStep): void {
    this.#onHandlerActive();
    this.pending.set(step.name, step);
    this.activeAt = monotonicNow();
    this.scheduleTurn();
  }

  /** Queues an outcome. Among outcomes of the same order, the first one stays first. */
  complete(delivery: Delivery): void {
    if (delivery.step.position !== undefined) return;
    const position = this.#deliveries.findLastIndex(({ order }) => order <= delivery.order) + 1;
    this.#deliveries.splice(position, 0, delivery);
    this.scheduleTurn();
  }

  /** Rejects a step now, and drops any outcome that is queued for it. */
  reject(step: PendingStep, error: Error): void {
    if (this.hasDeliveries) this.#deliveries = this.#deliveries.filter((delivery) => delivery.step !== step);
    step.reject(error);
    this.#markSettled(step);
  }

  rejectAll(getError: () => Error): void {
    this.#deliveries = [];
    for (const step of this.pending.values()) this.reject(step, getError());
    this.#cancelTimer();
  }

  scheduleTurn(): void {
    if (this.#turnScheduled) return;
    this.#turnScheduled = true;
    StepScheduler.#openGroup ??= StepScheduler.#scheduleGroup();
    if (StepScheduler.#openGroup.push(this) === TURNS_PER_CALLBACK) StepScheduler.#openGroup = undefined;
  }

  static #scheduleGroup(): StepScheduler[] {
    const group: StepScheduler[] = [];
    const runTurns = (): void => {
      if (StepScheduler.#openGroup === group) StepScheduler.#openGroup = undefined;

      const deliveries: (() => void)[] = [];
      const starts: (() => void)[] = [];
      for (const scheduler of group) {
        // A step gets its own callback, because blocking code would delay other runs and use up their time limits.
        // So does an outcome, because the handler's reaction must not mix with the work of other runs.
        if (scheduler.hasDeliveries) deliveries.push(() => scheduler.#runTurn());
        else if (scheduler.listener.hasStepToStart()) starts.push(() => scheduler.#runTurn());
        else scheduler.#runTurn();
      }

      // Steps stay out of the batch, so that a finished workflow never waits for one.
      scheduleBatch(deliveries);
      scheduleEach(starts);
    };
    outsideHandler(() => setImmediate(runTurns));
    return group;
  }

  /** Makes sure that a turn follows by `time`. Each turn has to repeat its request. */
  wakeUpAt(time: number): void {
    if (time >= this.#timerAt) return;
    this.#cancelTimer();
    this.#timerAt = time;
    this.#timer = setTimeout(() => this.scheduleTurn(), Math.min(time - monotonicNow() + 1, MAX_TIMER_MS));
  }

  /** If no outcome has caused the handler to call or await a step, the end of its own work has. */
  #onHandlerActive(): void {
    if (this.work.isInTurn) return;
    if (this.hasAwaitedStep) this.work.markBranchFinished();
    else this.work.markAllFinished();
    this.activeAt = monotonicNow();
    this.work.beginTurn();
  }

  #cancelTimer(): void {
    clearTimeout(this.#timer);
    this.#timerAt = Infinity;
  }

  #runTurn(): void {
    OutsideWork.endTurn();
    this.#turnScheduled = false;
    this.#cancelTimer();

    const [next] = this.#deliveries;
    if (next) {
      const heldUntil = this.listener.holdUntil(next);
      if (heldUntil === undefined) return this.#deliver(next);
      this.wakeUpAt(heldUntil);
    }
    this.listener.onIdle();
  }

  #deliver(delivery: Delivery): void {
    const { step, outcome } = delivery;
    this.#deliveries.shift();
    if (step.position !== undefined) return this.scheduleTurn();

    this.listener.onDelivered(delivery);
    this.work.beginTurn();
    if ("value" in outcome) step.resolve(outcome.value);
    else step.reject(outcome.error);
    this.#markSettled(step);
  }

  #markSettled(step: PendingStep): void {
    if (this.pending.get(step.name) === step) this.pending.delete(step.name);
    step.position = this.#settledCount++;
    this.activeAt = monotonicNow();
    this.scheduleTurn();
    for (const listener of step.listeners ?? []) listener();
  }
}
