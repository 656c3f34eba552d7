/** Connects this client to the conformance suite. `clients/conformance/README.md` defines the protocol. */

import { existsSync, writeSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type ActiveJob,
  defineJob,
  type Dependency,
  type FinalStatus,
  type Job,
  type JobAbortedError,
  type JobRequest,
  PermanentError,
  Raftq,
  RaftqError,
  Snooze,
  StepFailedError,
  StepTimedOutError,
  type Worker,
} from "../src/index.js";
import { decodeJson, encodeJson } from "../src/json.js";

const FILE_POLL_MS = 10;
const EXIT_STATUS = 70;
const OVERSIZED_BYTES = 3 * 1024 * 1024;

interface JobFields {
  kind: string;
  queue: string;
  args?: unknown;
  retries?: number;
  delay_ms?: number;
  unique?: string;
  rerun_on_loss?: boolean;
  timeout_s?: number;
  grace_s?: number;
  expire_ms?: number;
  meta?: Record<string, unknown>;
  depends?: [number | string, FinalStatus[]][];
}

/** What the code of a step or an undo does. */
interface Code {
  fail?: "retryable" | "permanent" | "exit" | "oversized" | "unencodable";
  unless?: string;
  hold?: string;
  reason?: string;
  data?: unknown;
}

interface RunInstruction extends Code {
  run: string;
  result?: unknown;
  timeout_ms?: number;
  retries?: number;
  submit?: JobFields;
  undo?: Code;
}

interface Branches {
  then?: Instruction[];
  else?: Instruction[];
}

interface FailArguments {
  message: string;
  permanent?: boolean;
  cause?: string;
  members?: string[];
}

type StepInstruction =
  | RunInstruction
  | { all: string; jobs: JobFields[]; undo?: Code }
  | { sleep: string; ms: number }
  | { wait: string; signal?: string; timeout_ms?: number };

type Instruction = { catch?: boolean; compensate?: string; swallow?: boolean; note?: string } & (
  | StepInstruction
  | { inputs: true }
  | { race: StepInstruction[] }
  | { parallel: Instruction[][] }
  | { pause: string }
  | { log: string }
  | { emit: string }
  | { continue: Instruction[] }
  | { try: Instruction[]; except?: Instruction[] }
  | (({ if: string } | { changed: string } | { version: number }) & Branches)
  | { submit: JobFields }
  | { bug: string }
  | { spawn: Instruction[]; until: string }
);

type Request = { id: number } & (
  | { op: "ping" | "stop" }
  | { op: "submit"; job: JobFields; key?: string; token?: string }
  | { op: "submit_batch"; jobs: JobFields[]; atomic?: boolean; once?: boolean }
  | { op: "get" | "follow" | "cancel" | "stream"; job: number }
  | { op: "wait"; job: number; timeout_ms: number }
  | { op: "signal"; job: number; name: string; value: unknown; key?: string }
  | { op: "signal_unique"; unique: string; name: string; value: unknown; job?: JobFields }
  | { op: "retry"; job: number; from_step?: string; accept_code?: boolean }
  | { op: "group_results"; group: string }
  | { op: "schedule"; name: string; cron: string; job: JobFields }
  | {
      op: "work";
      queue: string;
      slots: number;
      grace_ms: number;
      pending_work_ms?: number;
      contact_ms?: number;
      exit_when_stuck_ms?: number;
      lease_ms?: number;
      history_cache_mib?: number;
    }
);

const timeoutMs = Number(process.env.CONFORMANCE_TIMEOUT_MS ?? 10_000);
const version = Number(process.env.CONFORMANCE_VERSION ?? 0);
const raftq = new Raftq({ timeoutMs });
const clientsByToken = new Map<string, Raftq>();
let worker: Worker | undefined;

process.on("SIGTERM", () => void worker?.stop());

for await (const line of createInterface({ input: process.stdin })) {
  const request = decodeJson(line) as Request;
  execute(request).then(
    (ok) => emit({ id: request.id, ok }),
    (error: unknown) => emit({ id: request.id, error: describe(error) }),
  );
}
process.exit(0);

async function execute(request: Request): Promise<object> {
  switch (request.op) {
    case "ping":
      return {};
    case "submit": {
      const { definition, payload, options } = toRequest(request.job, []);
      return describeJob(
        await clientFor(request.token).submit(definition, payload, { ...options, idempotencyKey: request.key }),
      );
    }
    case "submit_batch": {
      const requests: JobRequest[] = [];
      for (const job of request.jobs) requests.push(toRequest(job, requests));
      const options = { once: request.once };
      if (request.atomic) return { results: (await raftq.submitAll(requests, options)).map(describeJob) };
      const outcomes = await raftq.submitEach(requests, options);
      return {
        results: outcomes.map((outcome) =>
          outcome.status === "fulfilled" ? describeJob(outcome.value) : { error: describe(outcome.reason) },
        ),
      };
    }
    case "get":
      return { status: (await raftq.job(request.job).info()).status };
    case "follow":
      for await (const { state } of raftq.job(request.job).watch()) return { state };
      return {};
    case "wait":
      return { result: await raftq.job(request.job).result({ timeoutMs: request.timeout_ms }) };
    case "stream": {
      const values = [];
      for await (const event of raftq.job(request.job).stream()) if (event.type === "value") values.push(event.value);
      return { values };
    }
    case "cancel":
      await raftq.job(request.job).cancel();
      return {};
    case "signal":
      await raftq.job(request.job).sendSignal(request.name, request.value, { key: request.key });
      return {};
    case "signal_unique": {
      const submit = request.job && toRequest(request.job, []);
      const { id, existed } = await raftq.sendSignal(request.unique, request.name, request.value, { submit });
      return { job: id, created: !existed };
    }
    case "retry":
      await raftq.job(request.job).retry({ fromStep: request.from_step, acceptCode: request.accept_code });
      return {};
    case "group_results": {
      const results = [];
      for await (const member of raftq.group(request.group).results()) results.push(member.result());
      return { results };
    }
    case "schedule":
      await raftq.schedules.set(request.name, toRequest(request.job, []), { cron: request.cron });
      return {};
    case "work":
      worker = addHandlers(
        raftq.worker({
          queues: [request.queue],
          concurrency: request.slots,
          graceMs: request.grace_ms,
          pendingWorkTimeoutMs: request.pending_work_ms,
          contactTimeoutMs: request.contact_ms,
          exitWhenStuckMs: request.exit_when_stuck_ms,
          leaseMs: request.lease_ms,
          historyCacheBytes: request.history_cache_mib && request.history_cache_mib * 2 ** 20,
          onError: reportProblem,
        }),
      );
      void runAndExit(worker);
      return {};
    case "stop":
      void worker?.stop();
      return {};
  }
}

function clientFor(token: string | undefined): Raftq {
  if (token === undefined) return raftq;
  const client = clientsByToken.get(token) ?? new Raftq({ timeoutMs, token });
  clientsByToken.set(token, client);
  return client;
}

function toRequest(job: JobFields, earlier: JobRequest[]): JobRequest {
  const dependsOn = job.depends?.map(([target, statuses]): Dependency => {
    if (typeof target === "string") return { group: target.replace(/^group:/, ""), statuses };
    const reference = target > 0 ? target : earlier.at(target);
    if (reference === undefined) throw new RaftqError("unsupported", "a relative dependency needs a batch");
    return { job: reference, statuses };
  });
  const { queue, retries, delay_ms: delayMs, unique, meta, rerun_on_loss: rerunOnLoss } = job;
  const limits = { timeLimitMs: toMs(job.timeout_s), gracePeriodMs: toMs(job.grace_s), expireMs: job.expire_ms };
  return defineJob(job.kind).with(job.args, {
    queue,
    retries,
    delayMs,
    unique,
    meta,
    dependsOn,
    rerunOnLoss,
    ...limits,
  });
}

function toMs(seconds: number | undefined): number | undefined {
  return seconds === undefined ? undefined : seconds * 1_000;
}

function addHandlers(target: Worker): Worker {
  return target
    .use(async (job, next) => {
      const meta = Object.keys(job.meta).length > 0 ? job.meta : null;
      emit({ event: "started", job: job.id, attempt: job.attempt, lease: job.lease, meta });
      const result = await next();
      emit({ event: "ended", job: job.id });
      return result;
    })
    .handle(defineJob("echo"), (args) => args)
    .handle(defineJob<FailArguments>("fail"), (args) => {
      throw toError(args);
    })
    .handle(defineJob("crash"), () => {
      throw new TypeError("the handler crashed");
    })
    .handle(defineJob("exit"), () => process.exit(EXIT_STATUS))
    .handle(defineJob<{ delay_ms: number; times?: number }>("snooze"), ({ delay_ms, times = Infinity }, job) => {
      if (job.attempt <= times) throw new Snooze(delay_ms);
    })
    .handle(defineJob<{ path: string }>("hold"), ({ path }, job) => hold(path, job))
    .handle(defineJob<{ progress: unknown; log: string; path: string }>("report"), ({ progress, log, path }, job) => {
      job.progress(progress);
      job.log(log);
      return hold(path, job);
    })
    .handle(defineJob<{ path: string; async?: boolean }>("block"), async (args) => {
      while (!existsSync(args.path)) {
        if (args.async) await sleep(FILE_POLL_MS);
        else blockFor(FILE_POLL_MS);
      }
    })
    .handle(defineJob<Instruction[]>("workflow"), followAll);
}

function toError({ message, permanent, cause, members }: FailArguments): Error {
  if (members)
    return new AggregateError(
      members.map((member) => new Error(member)),
      message,
    );
  if (cause !== undefined) return new Error(message, { cause: new Error(cause) });
  return permanent ? new PermanentError(message) : new Error(message);
}

function reportProblem(error: RaftqError): void {
  if (["contact_lost", "contact_restored", "handler_stuck"].includes(error.code)) emit({ event: error.code });
  process.emitWarning(error);
}

async function followAll(instructions: Instruction[], job: ActiveJob): Promise<unknown[]> {
  const results = [];
  for (const instruction of instructions) {
    const value = await followAndHandleErrors(instruction, job);
    const label = instruction.note;
    if (label !== undefined) emit({ event: "noted", job: job.id, lease: job.lease, label, value });
    results.push(value);
  }
  return results;
}

async function followAndHandleErrors(instruction: Instruction, job: ActiveJob): Promise<unknown> {
  try {
    return (await follow(instruction, job)) ?? null;
  } catch (error) {
    if (error instanceof StepFailedError && (instruction.catch || instruction.compensate)) reportCaught(error, job);
    if (error instanceof StepFailedError && instruction.catch) {
      return { failed: error.step, timed_out: error.timedOut, children: error.children.map(({ status }) => status) };
    }
    if (error instanceof StepFailedError && instruction.compensate) await follow({ run: instruction.compensate }, job);
    if (instruction.swallow) return null;
    throw error;
  }
}

async function followOrRecover(instructions: Instruction[], recovery: Instruction[], job: ActiveJob): Promise<unknown> {
  try {
    return await followAll(instructions, job);
  } catch (error) {
    if (!(error instanceof StepFailedError)) throw error;
    reportCaught(error, job);
    await followAll(recovery, job);
    throw error;
  }
}

function reportCaught(failure: StepFailedError, job: ActiveJob): void {
  const { step: name, error, errorType, reason, data } = failure;
  const type = failure instanceof StepTimedOutError ? "timeout" : "failed";
  emit({ event: "caught", job: job.id, name, error, error_type: errorType, reason, data, class: type });
}

async function follow(instruction: Instruction, job: ActiveJob): Promise<unknown> {
  if ("inputs" in instruction) return (await job.inputs()).map((input) => input.result());
  if ("parallel" in instruction) return Promise.all(instruction.parallel.map((branch) => followAll(branch, job)));
  if ("pause" in instruction) return untilFileExists(instruction.pause, job.signal);
  if ("emit" in instruction) return job.emit(instruction.emit);
  if ("continue" in instruction) {
    return job.continueAs(defineJob(job.kind).with(instruction.continue, { queue: job.queue }));
  }
  if ("try" in instruction) return followOrRecover(instruction.try, instruction.except ?? [], job);
  if ("if" in instruction) return followBranch(existsSync(instruction.if), instruction, job);
  if ("changed" in instruction) return followBranch(await job.changed(instruction.changed), instruction, job);
  if ("version" in instruction) return followBranch(version >= instruction.version, instruction, job);
  if ("bug" in instruction) throw new Error(instruction.bug);
  if ("spawn" in instruction) {
    followAll(instruction.spawn, job).catch(() => undefined);
    return untilFileExists(instruction.until, job.signal);
  }
  if ("run" in instruction) return callStep(instruction, job);
  if ("submit" in instruction) return submit(instruction.submit);
  if ("log" in instruction) {
    job.log(instruction.log);
    return job.progress(instruction.log);
  }
  if (!("race" in instruction)) return callStep(instruction, job);

  const steps = Object.fromEntries(instruction.race.map((step) => [nameOf(step), callStep(step, job)]));
  const { winner, value } = await job.race(steps);
  return { winner, value: value ?? null };
}

function followBranch(condition: boolean, branches: Branches, job: ActiveJob): Promise<unknown[]> {
  return followAll((condition ? branches.then : branches.else) ?? [], job);
}

async function submit(fields: JobFields): Promise<void> {
  const { definition, payload, options } = toRequest(fields, []);
  await raftq.submit(definition, payload, options);
}

function nameOf(instruction: StepInstruction): string {
  if ("run" in instruction) return instruction.run;
  if ("all" in instruction) return instruction.all;
  return "sleep" in instruction ? instruction.sleep : instruction.wait;
}

function callStep(instruction: StepInstruction, job: ActiveJob): Promise<unknown> {
  if ("sleep" in instruction) return job.sleep(instruction.sleep, instruction.ms);
  if ("wait" in instruction) {
    return job.waitFor(instruction.wait, { signalName: instruction.signal, timeoutMs: instruction.timeout_ms });
  }

  const { undo: code } = instruction;
  const undo = code && ((result: unknown) => runUndo(nameOf(instruction), code, result, job));
  if ("all" in instruction) {
    const requests = instruction.jobs.map((child) => toRequest(child, []));
    return job.all(instruction.all, requests, { undo });
  }
  const { timeout_ms: timeLimitMs, retries } = instruction;
  return job.step(instruction.run, () => runStep(instruction, job), { timeLimitMs, retries, undo });
}

async function runStep(instruction: RunInstruction, job: ActiveJob): Promise<unknown> {
  const { run: name, result = job.lease } = instruction;
  emit({ event: "step", job: job.id, name, lease: job.lease });
  if (instruction.submit) await submit(instruction.submit);
  return (await runCode(name, instruction, job)) ?? result;
}

function runUndo(name: string, code: Code, result: unknown, job: ActiveJob): Promise<unknown> {
  emit({ event: "undo", job: job.id, name, lease: job.lease, result: result ?? null });
  return runCode(`undo(${name})`, code, job);
}

/** Returns a value only if that value cannot be stored. */
async function runCode(
  name: string,
  { hold, fail, unless = "", reason, data }: Code,
  job: ActiveJob,
): Promise<unknown> {
  try {
    if (hold !== undefined) await untilFileExists(hold, job.signal);
  } catch (error) {
    emit({ event: "step_interrupted", job: job.id, name });
    throw error;
  }

  if (!fail || existsSync(unless)) return undefined;
  if (fail === "oversized") return "x".repeat(OVERSIZED_BYTES);
  if (fail === "unencodable") return new Map();
  if (fail === "exit") process.exit(EXIT_STATUS);
  throw fail === "permanent" ? new PermanentError("the step failed", { reason, data }) : new Error("the step failed");
}

async function untilFileExists(path: string, signal: AbortSignal): Promise<void> {
  while (!existsSync(path)) await sleep(FILE_POLL_MS, undefined, { signal });
}

async function hold(path: string, { id, signal }: ActiveJob): Promise<void> {
  try {
    await untilFileExists(path, signal);
  } catch (error) {
    emit({ event: "interrupted", job: id, cause: (signal.reason as JobAbortedError).cause });
    throw error;
  }
}

async function runAndExit(target: Worker): Promise<void> {
  try {
    await target.run();
    emit({ event: "stopped" });
  } catch (error) {
    emit({ event: "stopped", error: describe(error) });
  }
  process.exit(0);
}

function describeJob({ id, existed }: Job): object {
  return { job: id, existed };
}

function describe(error: unknown): object {
  if (!(error instanceof RaftqError)) return { code: "driver_error", message: String(error) };
  return { code: error.code, message: error.message, details: error.details };
}

/** Writes synchronously, because a handler can block the event loop right after an event. */
function emit(message: object): void {
  let remaining = Buffer.from(`${encodeJson(message, "message")}\n`);
  while (remaining.length > 0) {
    try {
      remaining = remaining.subarray(writeSync(1, remaining));
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EAGAIN") throw error;
      blockFor(1);
    }
  }
}

function blockFor(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
