/** The job lifecycle of a cluster, in memory and on a simulated clock. */

import type { ConflictPolicy } from "../definition.js";
import { RaftqError } from "../errors.js";
import { invalid } from "../validate.js";
import type { Grant, ItemResult, JobStatus, StopList, SubmitOutcome, SubmitResult, Submitted } from "../wire.js";
import type { ReleaseCause, StopCause } from "../worker/protocol.js";
import { checkName } from "../workflow/encode.js";
import { submitChildren } from "./children.js";
import { countMembers, isGroupDependencyMet } from "./groups.js";
import { warnAboutSpec } from "./ignored-options.js";
import { awaitsRetry, isActive, isFinal, isWaiting, type Spec, type StoredJob } from "./job.js";
import { LimitGroups } from "./limits.js";
import { type StepSpec, StoredWorkflow } from "./workflow.js";

const NAMED_PRIORITIES: Record<string, number> = { "very-high": -20, high: -10, normal: 0, low: 10, "very-low": 20 };
const QUEUE_NAME = /^(?!-)[\w+/;.$()-]{1,200}$/;
/** The longest lease, so that a paused debugger does not cost a lease. */
const LEASE_MS = 86_400_000;

export interface Batch {
  jobs: Spec[];
  atomic?: boolean;
  once?: boolean;
}

export interface Signal {
  name: string;
  value: unknown;
  key: string;
}

export interface Claim {
  worker: { id: string };
  queues: string[];
  kinds: string[];
  max: number;
  start?: boolean;
  start_rerunnable?: boolean;
  wait_ms?: number;
  steps?: boolean;
}

export interface LeaseItem {
  job: number;
  lease: number;
  do: "start" | "touch" | "record" | "suspend" | "finish" | "release";
  cause?: ReleaseCause;
  outcome?: "success" | "failure";
  result?: unknown;
  remove?: boolean;
  fail_reason?: string;
  error?: string;
  retryable?: boolean;
  delay_ms?: number;
  delay_limit?: { name?: string; delay_ms: number };
  progress?: unknown;
  checkpoint?: unknown;
  log?: { text: string }[];
  steps?: StepSpec[];
  failed_steps?: string[];
}

export class JobStore {
  readonly jobs = new Map<number, StoredJob>();
  /** The number of deleted members of each group. */
  readonly deletedMembers = new Map<string, number>();
  readonly #limits = new LimitGroups();
  /** Milliseconds of simulated time. */
  #clock = 0;
  #nextId = 1;
  #nextLease = 1;

  get(id: number): StoredJob {
    const job = this.jobs.get(id);
    if (!job) throw new RaftqError("not_found", `cannot find job ${id}`, { details: { id } });
    return job;
  }

  /** `earlier` holds the preceding jobs of the batch, with `undefined` for each rejected job. */
  submit(spec: Spec, earlier: (StoredJob | undefined)[], defaultPolicy: ConflictPolicy): Submitted {
    const queue = spec.queue ?? "default";
    if (!QUEUE_NAME.test(queue)) throw invalid("queue", "expected A-Z a-z 0-9 - + / ; . $ _ ( ), with no leading -");
    warnAboutSpec(spec);
    if (needsResources(spec)) {
      const message = `a job of kind '${spec.kind}' will not run, because a TypeScript worker offers no resources`;
      process.emitWarning(message, { type: "RaftqWarning", code: "no_resources" });
    }
    const policy = spec.on_conflict ?? defaultPolicy;
    const [holder] = spec.unique === undefined ? [] : this.#where((job) => holdsKey(job, spec.unique, policy));
    if (holder) return { id: holder.id, existed: true, outcome: this.#resolveConflict(holder, spec, policy) };

    const job: StoredJob = {
      id: this.#nextId,
      spec,
      queue,
      status: "blocked",
      version: 1,
      readyAt: 0,
      scheduledAt: 0,
      dependencies: [],
      awaitedGroups: [],
      onHold: false,
      attempts: 0,
      failures: 0,
      log: [],
    };
    for (const [target, statuses] of spec.depends ?? []) {
      const name = String(target).replace(/^group:/, "");
      if (typeof target === "number") job.dependencies.push(this.#resolve(target, statuses, earlier));
      else job.awaitedGroups.push({ name, members: this.members(name), outcomes: statuses });
    }
    this.jobs.set(this.#nextId++, job);
    this.#setSpec(job, spec);
    return { id: job.id, existed: false, outcome: "created" };
  }

  /** `check` can reject a job by throwing. */
  submitBatch({ jobs, atomic, once = false }: Batch, check?: (job: StoredJob) => void): SubmitResult[] {
    // A conflict policy can change an existing job, which a rejected batch has to undo.
    const originals = atomic ? [...this.jobs.values()].map((job) => ({ ...job })) : [];
    const firstId = this.#nextId;

    const earlier: (StoredJob | undefined)[] = [];
    const results = jobs.map((spec) => {
      const result = toItemResult(() => {
        const submitted = this.submit(spec, earlier, once ? "skip_succeeded" : "keep");
        check?.(this.get(submitted.id));
        return submitted;
      });
      earlier.push(result.ok ? this.get(result.id) : undefined);
      return result;
    });

    if (!atomic || results.every((result) => result.ok)) return results;
    for (let id = firstId; id < this.#nextId; id += 1) this.jobs.delete(id);
    for (const original of originals) Object.assign(this.get(original.id), original);
    const aborted = {
      ok: false,
      error: { code: "aborted", message: "another job of the batch was rejected" },
    } as const;
    return results.map((result) => (result.ok ? aborted : result));
  }

  members(group: string): StoredJob[] {
    return this.#where((job) => job.spec.groups?.includes(group) ?? false);
  }

  claim({ worker, queues, kinds, max, start, start_rerunnable, steps }: Claim): Grant[] {
    const ready = this.#where(
      (job) => job.status === "queued" && queues.includes(job.queue) && kinds.includes(job.spec.kind),
    );

    const grants: Grant[] = [];
    for (const job of ready.sort((a, b) => priorityOf(a) - priorityOf(b))) {
      if (grants.length === max) break;
      if (job.workflow?.hasSteps && !steps) continue;
      if (needsResources(job.spec) || !this.#limits.allows(job, this.#where(isActive), this.#clock)) continue;

      this.#limits.recordClaim(job, this.#clock);
      job.lease = this.#nextLease++;
      job.worker = worker.id;
      job.hasFailedAttempt = false;
      if (start || (start_rerunnable && job.spec.rerun_on_loss !== false)) this.#start(job);
      else this.#setStatus(job, "reserved");

      grants.push(this.#issueGrant(job, job.lease));
    }
    return grants;
  }

  #issueGrant(job: StoredJob, lease: number): Grant {
    const { name = null, meta = null, kind, args, tenant, retries = 0, timeout_s, grace_s } = job.spec;
    const { id, queue, checkpoint, failures, scheduledAt } = job;
    return {
      job: {
        id,
        queue,
        name,
        meta,
        checkpoint,
        failures,
        retries,
        scheduled_at: scheduledAt,
        ...(job.workflow && { steps: job.workflow.beginRun() }),
        ...(tenant && { tenant }),
        ...(grace_s !== undefined && { grace_ms: grace_s * 1_000 }),
      },
      op: { kind, args, attempts: job.attempts, ...(timeout_s && { timeout_ms: timeout_s * 1_000 }) },
      started: job.status === "running",
      lease,
      lease_ms: LEASE_MS,
    };
  }

  applyLeaseItem(item: LeaseItem): { cancel: string; stop?: StopCause } {
    const job = this.get(item.job);
    if (job.lease !== item.lease || !isActive(job))
      throw new RaftqError("stale_lease", `cannot update job ${job.id}: its lease has ended`);

    if (item.do === "touch") this.#touch(job, item);
    else if (item.do === "record") this.#record(job, item.steps ?? []);
    else if (item.do === "suspend") this.#suspend(job, item.steps ?? []);
    else if (item.do !== "start") this.#endLease(job, item);
    else if (job.status === "reserved") this.#start(job);

    const stop = this.#stopCauseOf(job);
    return stop ? { cancel: "term", stop } : { cancel: "none" };
  }

  stopRequests(worker: string): StopList["stops"] {
    return this.#where((job) => job.worker === worker).flatMap((job) => {
      const stop = this.#stopCauseOf(job);
      return stop && job.lease !== undefined ? [{ lease: job.lease, stop }] : [];
    });
  }

  cancel(job: StoredJob, { kill }: { kill: boolean }): void {
    if (job.status === "canceled") return;
    if (isFinal(job)) throw new RaftqError("finished", `cannot cancel job ${job.id}: it has finished`);
    if (isActive(job) && !kill)
      throw new RaftqError("not_cancelable", `cannot cancel job ${job.id}: it is running; set kill`);
    job.killsChildren = kill;
    this.#setStatus(job, isActive(job) ? "canceling" : "canceled");
    this.advance(0);
  }

  delete(job: StoredJob): void {
    this.jobs.delete(job.id);
    for (const group of job.spec.groups ?? [])
      this.deletedMembers.set(group, (this.deletedMembers.get(group) ?? 0) + 1);
    if (!isFinal(job)) {
      job.failReason = "deleted";
      this.#setStatus(job, "canceled");
    }
    this.advance(0);
  }

  signal(job: StoredJob, { name, value, key }: Signal): void {
    checkName("name", name);
    checkName("key", key);
    if (job.workflow?.hasReceived(key)) return;
    if (isFinal(job)) throw new RaftqError("finished", `cannot signal job ${job.id}: it has finished`);
    (job.workflow ??= new StoredWorkflow()).receiveSignal(name, value, key);
    this.advance(0);
  }

  retry(job: StoredJob): void {
    if (job.status === "success") throw new RaftqError("finished", `cannot retry job ${job.id}: it has succeeded`);
    if (isActive(job)) return;
    job.failures = 0;
    job.onHold = job.isOrphan = job.killsChildren = false;
    job.workflow?.reopenFailedSteps();
    this.#requeue(job, 0);
  }

  /** Moves the clock, and updates every waiting job. Dependencies point to lower IDs, and children to any ID. */
  advance(ms: number): void {
    this.#clock += ms;
    for (const job of this.jobs.values()) this.#updateIfWaiting(job);
    for (const job of this.#where(({ workflow }) => workflow !== undefined)) {
      job.workflow?.updateWaits(this.#clock);
      this.#updateIfWaiting(job);
    }
  }

  #wallClock(): number {
    return Date.now() + this.#clock;
  }

  #where(predicate: (job: StoredJob) => boolean): StoredJob[] {
    return [...this.jobs.values()].filter(predicate);
  }

  #resolve(
    target: number,
    statuses: JobStatus[],
    earlier: (StoredJob | undefined)[],
  ): StoredJob["dependencies"][number] {
    const job = target < 0 ? earlier.at(target) : this.jobs.get(target);
    if (!job) throw invalid("depends", `cannot find job ${target}`);
    return { job, statuses: statuses.length > 0 ? statuses : ["success", "error"] };
  }

  #resolveConflict(holder: StoredJob, spec: Spec, policy: ConflictPolicy): SubmitOutcome {
    if (policy !== "replace" && !wouldRetry(holder, policy)) return "existing";
    holder.failures = 0;
    if (holder.workflow?.hasSteps) this.retry(holder);
    else this.#setSpec(holder, spec);
    return policy === "replace" ? "replaced" : "retried";
  }

  #setSpec(job: StoredJob, spec: Spec): void {
    const now = this.#wallClock();
    job.spec = spec;
    job.queue = spec.queue ?? "default";
    job.scheduledAt = spec.run_at_ms ?? now + (spec.delay_ms ?? 0);
    job.readyAt = this.#clock + job.scheduledAt - now;
    this.#limits.define(job);
    if (!job.onHold) this.#updateWaiting(job);
  }

  #applyMaxFails(group: string): void {
    const members = this.members(group);
    const { failed } = countMembers(members);
    for (const job of members.filter((member) => isWaiting(member) && failed >= (member.spec.max_fails ?? Infinity))) {
      job.onHold = true;
      this.#setStatus(job, "buried");
    }
  }

  #start(job: StoredJob): void {
    job.attempts += 1;
    job.timesOutAt = this.#clock + (job.spec.timeout_s || Infinity) * 1_000;
    this.#setStatus(job, "running");
  }

  #stopCauseOf({ status, timesOutAt = Infinity }: StoredJob): StopCause | undefined {
    if (status === "canceling") return "canceled";
    return status === "running" && this.#clock >= timesOutAt ? "timeout" : undefined;
  }

  #touch(job: StoredJob, { progress, checkpoint, log = [] }: LeaseItem): void {
    job.progress = progress ?? job.progress;
    job.checkpoint = checkpoint ?? job.checkpoint;
    for (const { text } of log) job.log.push({ serial: job.log.length + 1, at: this.#wallClock(), text });
    // Unlike a real node, the store announces progress, so that `watch` needs no timer.
    if (progress !== undefined) job.version += 1;
  }

  #record(job: StoredJob, specs: StepSpec[]): void {
    const workflow = (job.workflow ??= new StoredWorkflow());
    const steps = workflow.selectNew(specs);
    if (steps.some(({ spec }) => spec.type === "children")) {
      if (isEnding(job)) throw new RaftqError("canceling", `job ${job.id} is being canceled`);
      submitChildren(this, job, steps);
    }
    for (const step of steps) workflow.add(step, this.#clock);
    if (steps.length > 0) job.failures = 0;
    if (steps.some(({ spec }) => spec.type !== "run")) this.advance(0);
  }

  #suspend(job: StoredJob, specs: StepSpec[]): void {
    if (isEnding(job)) {
      this.#setStatus(job, "canceled");
    } else {
      this.#record(job, specs);
      job.workflow?.suspend();
      this.#requeue(job, 0);
    }
    this.advance(0);
  }

  /** Cancels the waits of a job that has ended, and the children that those waits created. */
  #cancelWaits({ workflow, killsChildren = false }: StoredJob): void {
    const children = workflow?.awaitedChildren() ?? [];
    workflow?.cancelWaits();
    for (const { job, isOwned } of children) {
      if (!isOwned || isFinal(job)) continue;
      job.killsChildren = killsChildren;
      if (!isActive(job)) this.#setStatus(job, "canceled");
      else if (killsChildren) this.#setStatus(job, "canceling");
      else job.isOrphan = true;
    }
  }

  #endLease(job: StoredJob, item: LeaseItem): void {
    if (job.workflow) job.workflow.failedSteps = item.failed_steps ?? [];
    const stop = this.#stopCauseOf(job);
    if (item.cause === "unstarted" && job.status === "running") job.attempts -= 1;

    if (stop === "canceled" || (job.isOrphan && item.do === "release")) {
      this.#setStatus(job, "canceled");
    } else if (stop === "timeout" && (item.outcome === "failure" || item.cause === "interrupted")) {
      job.failReason = "time";
      job.error = item.error;
      this.#fail(job, item);
    } else if (item.do === "release") {
      this.#release(job, item);
      if (item.delay_limit) this.#limits.delay(job, item.delay_limit.name, this.#clock + item.delay_limit.delay_ms);
    } else {
      job.result = item.result;
      job.failReason = item.fail_reason;
      job.error = item.error;
      if (item.outcome === "success") this.#setStatus(job, "success");
      else this.#fail(job, item);
      if (item.remove) this.delete(job);
    }

    this.advance(0);
  }

  #fail(job: StoredJob, item: LeaseItem): void {
    const { retries = 0, backoff: { base_ms = 30_000, cap_ms = 1_800_000 } = {} } = job.spec;
    job.failures += 1;
    job.hasFailedAttempt = true;
    if (item.retryable === false || job.failures > retries || job.isOrphan) this.#giveUp(job);
    else this.#requeue(job, item.delay_ms ?? Math.min(base_ms * 2 ** (job.failures - 1), cap_ms));
  }

  /** An interrupted job that must not run twice is treated as lost. */
  #release(job: StoredJob, { cause, delay_ms = 0 }: LeaseItem): void {
    if (cause !== "interrupted" || job.spec.rerun_on_loss !== false) return this.#requeue(job, delay_ms);
    job.failReason = "lost_contact";
    job.error = undefined;
    this.#giveUp(job);
  }

  #giveUp(job: StoredJob): void {
    this.#setStatus(job, job.spec.on_failure === "error" ? "error" : "buried");
    for (const group of job.spec.groups ?? []) this.#applyMaxFails(group);
  }

  #requeue(job: StoredJob, delayMs: number): void {
    job.readyAt = this.#clock + delayMs;
    this.#updateWaiting(job);
  }

  #updateIfWaiting(job: StoredJob): void {
    if (job.status === "blocked" || job.status === "delayed") this.#updateWaiting(job);
  }

  #updateWaiting(job: StoredJob): void {
    const unmet = job.dependencies.filter((dependency) => !isMet(dependency));
    const failed = unmet.find((dependency) => isFinal(dependency.job));
    const unmetGroups = job.awaitedGroups.filter((group) => !isGroupDependencyMet(group));

    if (failed) {
      job.failReason = "dependency";
      this.#setStatus(job, failed.job.status === "canceled" ? "canceled" : "error");
    } else if (unmetGroups.some(({ members }) => members.every(isFinal))) this.#setStatus(job, "canceled");
    else if (unmet.length + unmetGroups.length > 0 || job.workflow?.isSuspended) this.#setStatus(job, "blocked");
    else this.#setStatus(job, job.readyAt > this.#clock ? "delayed" : "queued");
  }

  #setStatus(job: StoredJob, status: JobStatus): void {
    if (job.status !== status) job.version += 1;
    job.status = status;
    if (isFinal(job)) this.#cancelWaits(job);
  }
}

export function toItemResult<Fields extends object>(action: () => Fields): ItemResult<Fields> {
  try {
    return { ok: true, ...action() };
  } catch (error) {
    if (!(error instanceof RaftqError)) throw error;
    return { ok: false, error: { code: error.code, message: error.message, details: error.details } };
  }
}

/** Whether the job is canceled as soon as its lease ends. */
function isEnding({ status, isOrphan = false }: StoredJob): boolean {
  return status === "canceling" || isOrphan;
}

/** A job that accepts only failures also runs after its dependency is buried. */
function isMet({ job, statuses }: StoredJob["dependencies"][number]): boolean {
  return (
    statuses.includes(job.status) ||
    (job.status === "buried" && statuses.includes("error") && !statuses.includes("success"))
  );
}

function wouldRetry(job: StoredJob, policy: ConflictPolicy): boolean {
  if (policy === "keep" || !awaitsRetry(job)) return false;
  return job.spec.rerun_on_loss !== false || (policy === "skip_succeeded" && job.failReason !== "lost_contact");
}

function holdsKey(job: StoredJob, key: string | undefined, policy: ConflictPolicy): boolean {
  if (job.spec.unique !== key) return false;
  if (isFinal(job)) return policy === "skip_succeeded" && job.status === "success";
  if (policy === "replace") return job.attempts === 0 && !isActive(job);
  if (policy === "add_if_failed" && awaitsRetry(job)) return false;
  return job.spec.unique_until !== "start" || !isActive(job);
}

function priorityOf({ spec: { priority = 0 } }: StoredJob): number {
  return typeof priority === "number" ? priority : (NAMED_PRIORITIES[priority] ?? 0);
}

function needsResources({ resources = {} }: Spec): boolean {
  return Object.values(resources).some((amount) => amount > 0);
}
