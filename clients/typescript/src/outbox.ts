/** Submits jobs in the application's PostgreSQL transaction, through the table that `raftq relay` reads. */

import { randomUUIDv7 } from "node:crypto";
import type { Api } from "./api.js";
import { RaftqError } from "./errors.js";
import { Job, type ResultOptions, withWaitTimeout } from "./job.js";
import { checkStorable, isRecord } from "./json.js";
import { knownJobId } from "./running-job.js";
import { checkWrite } from "./scope.js";
import { encodeDraft, type JobDraft } from "./submit/draft.js";
import { invalid } from "./validate.js";

const MAX_JOBS = 10_000;
const MAX_JOB_BYTES = 1024 * 1024;
const UNDEFINED_TABLE = "42P01";
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i;

/** A PostgreSQL connection or pool, such as a `Client`, a `PoolClient` or a `Pool` of the package `pg`. */
export interface Database {
  query(text: string, values: string[]): PromiseLike<unknown>;
}

/** A handle to a job in the outbox. The job exists only after the commit, so wait for it outside the transaction. */
export class OutboxJob<Result = unknown> {
  /** The row's UUID, from which `raftq.outboxJob` restores this handle. */
  readonly id: string;
  readonly #api: Api;

  /** @internal */
  constructor(api: Api, id: string) {
    if (typeof id !== "string" || !UUID.test(id)) throw invalid("id", "expected the id of a handle from submitIn");
    this.#api = api;
    this.id = id;
  }

  /** Waits until the relay has submitted the job, or throws the cluster's rejection. After a rollback, it never arrives. */
  job(options: ResultOptions = {}): Promise<Job<Result>> {
    const describe = (ms: number): string =>
      `cannot find the job of outbox row ${this.id}: it did not arrive within ${ms} ms; check the commit and \`raftq relay\``;
    return withWaitTimeout(options, describe, (signal) => this.#awaitJob(signal));
  }

  /** Like `job()` followed by its `result()`, with one timeout for both. */
  result(options: ResultOptions = {}): Promise<Result> {
    const describe = (ms: number): string =>
      `cannot get the result of outbox row ${this.id}: its job did not arrive and finish within ${ms} ms; wait again`;
    return withWaitTimeout(options, describe, async (signal) => (await this.#awaitJob(signal)).result({ signal }));
  }

  async #awaitJob(signal: AbortSignal | undefined): Promise<Job<Result>> {
    return new Job<Result>(this.#api, await this.#api.outboxWaiter.wait(this.id, signal));
  }
}

/** Inserts one row for each job in a single statement, and returns the IDs of the rows. */
export async function insertJobs(database: Database, jobs: readonly JobDraft[]): Promise<string[]> {
  if (typeof database?.query !== "function") throw invalid("database", "expected a client or a pool of the package pg");
  if (jobs.length > MAX_JOBS) throw invalid("jobs", `expected at most ${MAX_JOBS}; use several calls`);
  if (jobs.length === 0) return [];

  // The sender keeps a job's unique key from matching that job itself.
  const sender = knownJobId();
  const groups = new Set(jobs.flatMap(groupsOf));
  const ids: string[] = [];
  const values = jobs.flatMap((job) => {
    checkListReferences(job, groups);
    if (sender !== undefined) checkNoGroup(job);
    const id = randomUUIDv7();
    ids.push(id);
    return [id, encodeRow(job)];
  });
  checkWrite(true);

  const rows = jobs.map((_, index) => `($${2 * index + 1}, $${2 * index + 2}, ${sender ?? "NULL"})`);
  try {
    await database.query(`INSERT INTO raftq_outbox (id, spec, sender) VALUES ${rows.join(", ")}`, values);
  } catch (error) {
    // The caller's transaction code has to recognize the other errors, such as a serialization failure.
    if (!isRecord(error) || error.code !== UNDEFINED_TABLE) throw error;
    const message = "cannot find the table raftq_outbox: run `raftq relay` on this database, which creates it";
    throw new RaftqError("no_outbox", message, { cause: error });
  }
  return ids;
}

/** Finds what it can now, because the cluster would reject the job only after the commit. */
function encodeRow(job: JobDraft): string {
  const spec = encodeDraft(job, () => {
    throw listReferenceError();
  });
  const bytes = Buffer.byteLength(spec);
  if (bytes > MAX_JOB_BYTES) {
    throw new RaftqError(
      "too_large",
      `cannot submit ${bytes} bytes: a job's limit is 1 MiB; store large data elsewhere`,
    );
  }
  checkStorable(spec, "payload");
  return spec;
}

/** Refuses a dependency on another job of the list. A member of a group only waits for its turn, which the rows keep. */
function checkListReferences(job: JobDraft, listGroups: ReadonlySet<string>): void {
  for (const target of namedDependenciesOf(job)) {
    const group = /^group:(.*)/s.exec(target)?.[1];
    if (group === undefined ? /^[@-]/.test(target) : listGroups.has(group) && !groupsOf(job).includes(group)) {
      throw listReferenceError();
    }
  }
}

/** Refuses groups in a running job, whose batch and callbacks a row cannot join. */
function checkNoGroup(job: JobDraft): void {
  if (groupsOf(job).length > 0 || namedDependenciesOf(job).some((target) => target.startsWith("group:"))) {
    throw invalid("groups", "the outbox cannot keep the batch and the callbacks of the running job; use submit");
  }
}

function groupsOf({ groups = [], spec }: JobDraft): readonly string[] {
  return (spec?.groups as readonly string[] | undefined) ?? groups;
}

/** Returns the targets of the dependencies on groups, and of those in the format of the HTTP API. */
function namedDependenciesOf({ dependsOn = [], spec }: JobDraft): string[] {
  if (Array.isArray(spec?.depends)) return spec.depends.map((dependency: unknown) => String([dependency].flat()[0]));
  return dependsOn.flatMap((dependency) =>
    isRecord(dependency) && "group" in dependency ? `group:${dependency.group}` : [],
  );
}

function listReferenceError(): RaftqError {
  const problem = "a job in the outbox cannot depend on another one, because each is submitted separately";
  return invalid("dependsOn", `${problem}; submit one job whose handler calls submitAll`);
}
