/** A handle to a group of jobs. */

import type { Api } from "./api.js";
import type { FinalStatus } from "./definition.js";
import { withQuery } from "./request.js";
import { type JobOutcome, readOutcomes } from "./results.js";
import { knownJobId, runningJobId } from "./running-job.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames } from "./validate.js";
import type { WireGroup, WireResultPage } from "./wire.js";

/** Bounds how long a frozen node can delay the result. */
const POLL_MS = 10_000;

export interface GroupInfo {
  name: string;
  total: number;
  counts: Record<"waiting" | "running" | "succeeded" | "failed" | "onHold" | "canceled", number>;
  /** The share of the members that have succeeded, failed or were canceled, from 0 to 1. */
  progress: number;
  /** The estimated time remaining. */
  etaMs: number | null;
  startedAt: Date | null;
  lastFinishedAt: Date | null;
  /** Once the group has ended: `error` if a member failed, else `canceled` if a member was canceled, else `success`. */
  outcome: FinalStatus | null;
  /** Whether no member is ready, delayed or running. */
  settled: boolean;
}

export class Group {
  readonly name: string;
  readonly #api: Api;

  /** @internal */
  constructor(api: Api, name: string) {
    this.#api = api;
    this.name = name;
  }

  /** Reads the group's progress. An unknown group causes a `not_found` error. */
  async info({ signal }: CallOptions = {}): Promise<GroupInfo> {
    return toGroupInfo(await this.#api.send(new Call("GET", this.#path, { parentJob: knownJobId() }), signal));
  }

  /** Starts a new, empty batch. The previous batch keeps its jobs and callbacks. */
  async startBatch({ signal }: CallOptions = {}): Promise<void> {
    await this.#api.send(new Call("POST", `${this.#path}/batches`, { body: "{}", parentJob: runningJobId() }), signal);
  }

  /** Waits until the group has settled. A failed member causes no error, so check `outcome`. */
  async wait(options: CallOptions = {}): Promise<GroupInfo> {
    checkOptionNames(options, ["signal"]);
    for (;;) {
      const call = new Call("GET", `${this.#path}?wait_ms=${POLL_MS}`, { waitMs: POLL_MS, parentJob: knownJobId() });
      const group = await this.#api.sendPatiently<WireGroup>(call, options.signal);
      if (group.settled) return toGroupInfo(group);
    }
  }

  /**
   * Yields the outcome of each member except callbacks, and reads further pages as the loop needs them. If members were
   * deleted, the loop ends with a `result_deleted` error. An unknown group causes a `not_found` error.
   */
  async *results<Result = unknown>(options: CallOptions = {}): AsyncGenerator<JobOutcome<Result>, void> {
    checkOptionNames(options, ["signal"]);
    const parentJob = knownJobId();
    const readPage = (after: string | undefined): Promise<WireResultPage> =>
      this.#api.send(new Call("GET", withQuery(`${this.#path}/results`, { after }), { parentJob }), options.signal);
    let isEmpty = true;
    for await (const outcome of readOutcomes<Result>(readPage)) {
      isEmpty = false;
      yield outcome;
    }
    if (isEmpty) await this.info(options);
  }

  get #path(): string {
    return `/v1/groups/${encodeURIComponent(this.name)}`;
  }
}

function toGroupInfo(group: WireGroup): GroupInfo {
  const { name, total, progress, outcome, settled } = group;
  const { on_hold: onHold, ...counts } = group.counts;
  const times = {
    etaMs: group.eta_ms,
    startedAt: toDate(group.started_at),
    lastFinishedAt: toDate(group.last_finished_at),
  };
  return { name, total, counts: { ...counts, onHold }, progress, ...times, outcome, settled };
}

function toDate(time: number | null): Date | null {
  return time === null ? null : new Date(time);
}
