/** Serves the client's requests from a `JobStore`, so that tests run the real client and worker code. */

import { RaftqError } from "../errors.js";
import { copyJson, decodeJson } from "../json.js";
import { onAbort } from "../signals.js";
import type { Call, Transport } from "../transport/call.js";
import type { Capabilities, ClaimResponse, StopList, WireGroup, WireSchedule } from "../wire.js";
import { toWireGroup } from "./groups.js";
import { warnAboutFields, warnAboutSpec } from "./ignored-options.js";
import { isActive, type Spec, type StoredJob, toWireJob } from "./job.js";
import { listJobsById, listStoredJobs, unsupportedError } from "./listing.js";
import { listGroupResults, listInputs } from "./results.js";
import { type Batch, type Claim, JobStore, type LeaseItem, type Signal, toItemResult } from "./store.js";

const CAPABILITIES: Capabilities = { offers: true, stop_requests: true, release_causes: true, steps: true };

const JOB_VERBS = ["GET", "DELETE", "log", "wait", "inputs", "signals", "cancel", "kick"];

type StoredSchedule = WireSchedule & { spec: Spec };

export class MemoryCluster implements Transport {
  readonly hasConnected = true;
  readonly isInMemory = true;
  readonly store = new JobStore();
  readonly #schedules = new Map<string, StoredSchedule>();
  readonly #responsesByKey = new Map<string, { request: string; response: unknown }>();
  /** The workers that wait for a job. */
  readonly #offeringWorkers = new Set<string>();
  /** The latest stop requests of each worker, as JSON, and their version. */
  readonly #stopVersions = new Map<string, { json: string; version: number }>();
  /** Each function checks the condition of one pending `#until`. */
  readonly #waiters = new Set<() => void>();

  async send(call: Call, _deadline: number, signal?: AbortSignal): Promise<unknown> {
    signal?.throwIfAborted();
    const request = `${call.method} ${call.path} ${call.settings.body ?? ""}`;
    const stored = call.key === undefined ? undefined : this.#responsesByKey.get(call.key);
    if (stored && stored.request !== request) {
      throw new RaftqError("conflict", "cannot reuse the idempotency key: the request is different; use a new key");
    }

    const pending = stored ? stored.response : this.#route(call, signal);
    if (call.key !== undefined) this.#responsesByKey.set(call.key, { request, response: pending });
    this.notify();
    // The copy keeps callers from sharing objects with the store.
    return copyJson(await pending);
  }

  close(): void {
    // An in-memory cluster holds no resources.
  }

  /** Resolves when no job is running and each of the workers waits for a job. */
  async untilIdle(workerIds: string[], signal: AbortSignal): Promise<void> {
    const isIdle = (): boolean =>
      workerIds.every((id) => this.#offeringWorkers.has(id)) && ![...this.store.jobs.values()].some(isActive);
    // An earlier waiter can become idle before a later waiter claims a job, so the condition is checked again.
    while (!isIdle()) await this.#until(() => isIdle() || undefined, signal);
  }

  notify(): void {
    for (const check of [...this.#waiters]) check();
  }

  #route(call: Call, signal: AbortSignal | undefined): unknown {
    const [path = "", queryText] = call.path.split("?");
    const [resource, name, action] = path.split("/").slice(2);
    const body = decodeJson(call.settings.body ?? "null");
    const verb = action ?? call.method;
    const query = new URLSearchParams(queryText);

    if (resource === "claim") return this.#claim(body as Claim, signal);
    if (resource === "leases") return this.#applyLeases(body as { items: LeaseItem[]; claim?: Claim });
    if (resource === "workers") return this.#routeWorker(decodeURIComponent(name ?? ""), verb, { query, signal });
    if (resource === "groups") {
      if (verb === "results") return listGroupResults(this.store, decodeURIComponent(name ?? ""));
      const read = (): WireGroup => this.#readGroup(decodeURIComponent(name ?? ""));
      return call.settings.waitMs ? this.#until(() => (read().settled ? read() : undefined), signal) : read();
    }
    if (resource === "schedules") {
      return name === undefined
        ? { schedules: [...this.#schedules.values()] }
        : this.#routeSchedule(decodeURIComponent(name), verb, body);
    }

    if (resource !== "jobs" || (name !== undefined && !JOB_VERBS.includes(verb))) {
      throw unsupportedError(`send ${call.method} ${path}`);
    }
    if (query.has("ids")) return this.#until(() => listJobsById(this.store.jobs, query), signal);
    if (name === undefined) {
      return call.isWrite
        ? { results: this.store.submitBatch(body as Batch) }
        : listStoredJobs(this.store.jobs.values(), query);
    }
    return this.#routeJob(this.store.get(Number(name)), verb, { body, query, signal });
  }

  #routeJob(
    job: StoredJob,
    verb: string,
    request: { body: unknown; query: URLSearchParams; signal: AbortSignal | undefined },
  ): unknown {
    const { body, query, signal } = request;
    if (verb === "log") return { log: job.log.slice(Number(query.get("after"))) };
    if (verb === "wait") {
      const since = Number(query.get("since"));
      return this.#until(() => (this.store.get(job.id).version > since ? { job: toWireJob(job) } : undefined), signal);
    }
    if (verb === "inputs") return listInputs(this.store, job);

    if (verb === "signals") this.store.signal(job, body as Signal);
    if (verb === "cancel") this.store.cancel(job, body as { kill: boolean });
    if (verb === "kick") this.store.retry(job);
    if (verb === "DELETE") {
      if (isActive(job))
        throw new RaftqError("conflict", `cannot delete job ${job.id}: it is running; cancel it first`);
      this.store.delete(job);
    }
    return toWireJob(job);
  }

  #routeWorker(
    id: string,
    verb: string,
    request: { query: URLSearchParams; signal: AbortSignal | undefined },
  ): unknown {
    if (verb === "offers") return { withdrawn: Number(this.#offeringWorkers.delete(id)) };
    if (verb !== "stops") return {};
    return this.#until(() => {
      const list = this.#readStops(id);
      return list.version === Number(request.query.get("since")) ? undefined : list;
    }, request.signal);
  }

  #readStops(worker: string): StopList {
    const stops = this.store.stopRequests(worker);
    const json = JSON.stringify(stops);
    const previous = this.#stopVersions.get(worker) ?? { json: "[]", version: 0 };
    const version = previous.version + (json === previous.json ? 0 : 1);
    this.#stopVersions.set(worker, { json, version });
    return { version, stops };
  }

  #readGroup(name: string): WireGroup {
    const members = this.store.members(name);
    if (members.length > 0) return toWireGroup(name, members);
    throw new RaftqError("not_found", `cannot find the group "${name}"`, { details: { name } });
  }

  #routeSchedule(name: string, verb: string, body: unknown): unknown {
    if (verb === "PUT") {
      const { spec, ...timing } = body as { spec: Spec };
      warnAboutSpec(spec);
      warnAboutFields(timing);
      const { paused = false, last_job = null } = this.#schedules.get(name) ?? {};
      this.#schedules.set(name, { ...timing, spec, name, paused, next_at: null, last_job });
    }

    const schedule = this.#schedules.get(name);
    if (!schedule) throw new RaftqError("not_found", `cannot find the schedule "${name}"`, { details: { name } });
    if (verb === "DELETE") this.#schedules.delete(name);
    if (verb === "pause" || verb === "resume") schedule.paused = verb === "pause";
    if (verb !== "run") return schedule;

    const submitted = this.store.submit(schedule.spec, [], "add_if_failed");
    schedule.last_job = submitted.id;
    return submitted;
  }

  #applyLeases({ items, claim }: { items: LeaseItem[]; claim?: Claim }): unknown {
    const results = items.map((item) => toItemResult(() => this.store.applyLeaseItem(item)));
    return { results, jobs: claim ? this.store.claim(claim) : [], capabilities: CAPABILITIES };
  }

  /** A waiting claim has no time limit. It ends with a job or a withdrawal. */
  async #claim(claim: Claim, signal: AbortSignal | undefined): Promise<ClaimResponse> {
    if (!claim.wait_ms) return { jobs: this.store.claim(claim), capabilities: CAPABILITIES };

    const { id } = claim.worker;
    this.#offeringWorkers.add(id);
    try {
      const jobs = await this.#until(() => {
        if (!this.#offeringWorkers.has(id)) return [];
        const grants = this.store.claim(claim);
        return grants.length > 0 ? grants : undefined;
      }, signal);
      return { jobs, capabilities: CAPABILITIES };
    } finally {
      this.#offeringWorkers.delete(id);
    }
  }

  /** Calls `probe` now and after every change, until `probe` returns a value or throws. */
  #until<T>(probe: () => T | undefined, signal: AbortSignal | undefined): Promise<T> {
    let unsubscribe: () => void;
    return new Promise<T>((resolve, reject: (error: Error) => void) => {
      const check = (): void => {
        try {
          signal?.throwIfAborted();
          const value = probe();
          if (value === undefined) return;
          resolve(value);
        } catch (error) {
          reject(error as Error);
        }
        this.#waiters.delete(check);
      };

      this.#waiters.add(check);
      unsubscribe = onAbort(signal, check);
      if (this.#waiters.has(check)) check();
    }).finally(() => unsubscribe());
  }
}
