/** Recurring jobs. */

import type { Api } from "./api.js";
import type { JobRequest } from "./definition.js";
import { hasCode } from "./errors.js";
import { Job } from "./job.js";
import { encodeJson } from "./json.js";
import type { Submitter } from "./submit/submitter.js";
import { Call } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames, invalid } from "./validate.js";
import type { Submitted, WireSchedule } from "./wire.js";

export const SCHEDULE_SETTING_NAMES = ["cron", "timeZone", "everyMs", "overlap", "missed"];

export type ScheduleTiming =
  | { cron: string; timeZone?: string | undefined; everyMs?: never }
  | { everyMs: number; cron?: never; timeZone?: never };

export type ScheduleSettings = ScheduleTiming & {
  /** With `skip`, no job is submitted while the previous job is unfinished. */
  overlap?: "allow" | "skip" | undefined;
  /** Whether the runs that an outage prevented result in one job or in none. */
  missed?: "once" | "skip" | undefined;
};

export type ScheduleOptions = ScheduleSettings &
  CallOptions & {
    /** Changes nothing if a deploy owns or has removed this name. For a worker that sets schedules when it starts. */
    unlessDeployed?: boolean | undefined;
  };

export interface ScheduleInfo {
  name: string;
  cron: string | undefined;
  timeZone: string | undefined;
  everyMs: number | undefined;
  paused: boolean;
  nextRunAt: Date | undefined;
  lastJobId: number | undefined;
}

export class Schedules {
  readonly #api: Api;
  readonly #submitter: Submitter;

  /** @internal */
  constructor(api: Api, submitter: Submitter) {
    this.#api = api;
    this.#submitter = submitter;
  }

  /** Creates or replaces a schedule. */
  async set(name: string, job: JobRequest, options: ScheduleOptions): Promise<void> {
    checkOptionNames(options, [...SCHEDULE_SETTING_NAMES, "unlessDeployed", "signal"]);
    await this.#submitter.prepareSchedule(job, async (spec) => {
      try {
        await this.#api.dispatch(
          new Call("PUT", pathOf(name), { body: encodeSchedule(options, spec) }),
          options.signal,
        );
      } catch (error) {
        if (!hasCode(error, "conflict") || error.details["cause"] !== "deployed") throw error;
        await this.#warnIfRemoved(name, options);
      }
    });
  }

  async #warnIfRemoved(name: string, options: CallOptions): Promise<void> {
    try {
      await this.get(name, options);
    } catch (error) {
      if (!hasCode(error, "not_found")) throw error;
      const message = `the schedule ${name} does not run: a deploy has removed it; after a rollback, deploy again`;
      process.emitWarning(message, { type: "RaftqWarning", code: "schedule_removed" });
    }
  }

  async get(name: string, { signal }: CallOptions = {}): Promise<ScheduleInfo> {
    return toScheduleInfo(await this.#api.send(new Call("GET", pathOf(name)), signal));
  }

  async list({ signal }: CallOptions = {}): Promise<ScheduleInfo[]> {
    const { schedules } = await this.#api.send<{ schedules: WireSchedule[] }>(new Call("GET", "/v1/schedules"), signal);
    return schedules.map(toScheduleInfo);
  }

  async pause(name: string, { signal }: CallOptions = {}): Promise<void> {
    await this.#api.send(actionCall(name, "pause"), signal);
  }

  async resume(name: string, { signal }: CallOptions = {}): Promise<void> {
    await this.#api.send(actionCall(name, "resume"), signal);
  }

  /** Submits the schedule's job now. */
  async trigger(name: string, { signal }: CallOptions = {}): Promise<Job> {
    const submitted = await this.#api.send<Submitted>(actionCall(name, "run"), signal);
    return new Job(this.#api, submitted.id, submitted);
  }

  /** Deletes a schedule, but not the jobs that the schedule submitted. */
  async delete(name: string, { signal }: CallOptions = {}): Promise<void> {
    await this.#api.send(new Call("DELETE", pathOf(name)), signal);
  }
}

/** @internal */
export function encodeSchedule(options: ScheduleOptions, spec: string): string {
  const { cron, timeZone, everyMs, overlap, missed, unlessDeployed } = options;
  if ((cron === undefined) === (everyMs === undefined)) throw invalid("schedule", "set either cron or everyMs");
  const timing = { cron, time_zone: timeZone, every_ms: everyMs, overlap, missed };
  return `${encodeJson({ ...timing, unless_deployed: unlessDeployed || undefined }, "schedule").slice(0, -1)},"spec":${spec}}`;
}

function pathOf(name: string): string {
  if (typeof name !== "string" || name === "") throw invalid("name", 'expected a schedule name such as "nightly"');
  return `/v1/schedules/${encodeURIComponent(name)}`;
}

function actionCall(name: string, action: string): Call {
  return new Call("POST", `${pathOf(name)}/${action}`, { body: "{}" });
}

function toScheduleInfo(schedule: WireSchedule): ScheduleInfo {
  return {
    name: schedule.name,
    cron: schedule.cron,
    timeZone: schedule.time_zone,
    everyMs: schedule.every_ms,
    paused: schedule.paused,
    nextRunAt: schedule.next_at === null ? undefined : new Date(schedule.next_at),
    lastJobId: schedule.last_job ?? undefined,
  };
}
