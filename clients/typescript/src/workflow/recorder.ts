/** Builds the `record` and `suspend` calls of a run, and applies their results to its history. */

import type { WireReceipt, WireStepPage } from "../wire.js";
import type { StepCall } from "../worker/protocol.js";
import type { StepAction } from "./action.js";
import { type EncodedStep, undoName } from "./encode.js";
import { readPages, type StepHistory } from "./history.js";
import type { WorkflowHost } from "./host.js";

/** The cluster's limit on the running steps of one call. */
export const MAX_ANNOUNCED = 100;

export class StepRecorder {
  /** The steps of the call in flight. One call at a time keeps the order of the commits known. */
  inFlight: EncodedStep[] | undefined;
  /** The receipt of the latest `record`. */
  receipt: WireReceipt | undefined;
  /** Whether the cluster has stored a step or an announcement, so that it can grant a final run. */
  hasStoredState: boolean;
  /** The steps that this run has called, and that have an outcome. */
  readonly reached = new Set<string>();

  constructor(
    private readonly host: WorkflowHost,
    private readonly history: StepHistory,
  ) {
    this.hasStoredState = history.steps.size > 0;
    // No replay calls an undo, but each further one is progress that restores the job's retries.
    for (const { name, undo } of history.steps.values()) if (undo === "done") this.reached.add(undoName(name));
  }

  /** `actions` replaces the list of running steps. `undos` names the stored steps that have gained an undo. */
  record(steps: EncodedStep[], actions: StepAction[], receipt: WireReceipt, undos: string[]): void {
    this.inFlight = steps;
    this.receipt = receipt;
    for (const { name, hasOutcome } of steps) if (hasOutcome) this.reached.add(name);
    for (const action of actions) {
      if (action.options.undo && !action.isAnnounced) undos.push(action.name);
      action.isAnnounced = true;
    }

    const running = actions
      .map(({ name, options }) => ({ name, retries: options.retries }))
      .sort((a, b) => Number(a.retries === undefined) - Number(b.retries === undefined))
      .slice(0, MAX_ANNOUNCED);
    this.host.session.send({ type: "record", slot: this.host.slot, call: this.toCall(steps, receipt, undos, running) });
  }

  toCall(steps: EncodedStep[], receipt: WireReceipt, undos: string[], running?: object[]): StepCall {
    for (const { name, hasUndo } of steps) if (hasUndo) undos.push(name);
    const { version: since } = this.history;
    const fields = { since, reached: this.reached.size, running, undos: undos.length > 0 ? undos : undefined };
    const stepsJson = `[${steps.map((step) => step.json).join()}]`;
    return { stepsJson, fieldsJson: JSON.stringify(fields).slice(1, -1), receipt };
  }

  /** Returns the pages that the call in flight has changed. `first` is the page in the call's result. */
  readChanges(first: WireStepPage | undefined): Promise<WireStepPage[]> {
    this.hasStoredState = true;
    if (!first) return Promise.resolve([]);
    const since = this.history.version;
    return readPages(first, (after) => this.host.readReplay({ since, after }));
  }
}
