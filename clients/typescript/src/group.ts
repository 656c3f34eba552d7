/** A handle to a group of jobs. */

import type { Api } from "./api.js";
import type { FinalStatus } from "./definition.js";
import { withQuery } from "./request.js";
import { type JobOutcome, readOutcomes } from "./results.js";
import { knownJobId, sendAsRunningJob } from "./running-job.js";
import { pause } from "./signals.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames } from "./validate.js";
import type { WireGroup, WireResultPage } from "./wire.js";

/** Bounds how long a frozen node can delay the result. */
const POLL_MS = 10_000;
/** The delay between checks while all members wait for other jobs, because a long poll returns immediately in that state. */
const BLOCKED_POLL_MS = 500;
/** The IDs of a page must fit in a request line of 8 KiB. */
const BLOCKED_PAGE_JOBS = 400;

interface IdPage {
  jobs: { id: number }[];
  next: string | null;
  stuck?: unknown[];
}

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
    await sendAsRunningJob((parentJob) =>
      this.#api.send(new Call("POST", `${this.#path}/batches`, { body: "{}", parentJob }), signal),
    );
  }

  /** Waits until no member can run without a user's action. A failed member causes no error, so check `outcome`. */
  async wait(options: CallOptions = {}): Promise<GroupInfo> {
    checkOptionNames(options, ["signal"]);
    let isStuck = false;
    for (;;) {
      const call = new Call("GET", `${this.#path}?wait_ms=${POLL_MS}`, { waitMs: POLL_MS, parentJob: knownJobId() });
      const group = await this.#api.sendPatiently<WireGroup>(call, options.signal);
      if (group.settled && (group.counts.waiting === 0 || isStuck)) return toGroupInfo(group);

      // A group also settles while its members wait for a job outside the group.
      isStuck = group.settled && (await this.#areBlockedMembersStuck(options.signal));
      if (group.settled && !isStuck) await pause(BLOCKED_POLL_MS, options.signal);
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

  async #areBlockedMembersStuck(signal: AbortSignal | undefined): Promise<boolean> {
    const list = (query: Record<string, string | number | undefined>): Promise<IdPage> => {
      const call = new Call("GET", withQuery("/v1/jobs", { ...query, fields: "id" }), { parentJob: knownJobId() });
      return this.#api.sendPatiently<IdPage>(call, signal);
    };

    let after: string | undefined;
    do {
      const page = await list({
        group: this.name,
        members: "batch",
        status: "blocked",
        limit: BLOCKED_PAGE_JOBS,
        after,
      });
      if (page.jobs.length > 0) {
        const ids = page.jobs.map(({ id }) => id).join(",");
        const { stuck = [] } = await list({ ids, status: "success,error,canceled,buried", wait_ms: 0 });
        if (stuck.length < page.jobs.length) return false;
      }
      after = page.next ?? undefined;
    } while (after !== undefined);
    return true;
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
