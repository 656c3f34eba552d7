// What the list says of a job beside its command: how it failed, how far it is, or why it waits and how many go first.

import { ask, now } from "./api.js";
import { hasEnded, isAtWork } from "./acts.js";
import { coming, count, digits, duration, failure, h } from "./dom.js";
import { latest } from "./health.js";
import { bar } from "./progress.js";
import { silence } from "./workers.js";

// ---- Why it waits

const COMMANDS = ["exec", "exec_to_files", "exec_as", "sleep"];
/** What the node says in the words of its API, as the page calls it. Any other sentence stays as it is. */
const WORDS = [
  [/^the pool takes no jobs of its queue and kind, and no worker is known that may$/, ({ queue, kind }) =>
    COMMANDS.includes(kind) ? `no worker serves queue ${queue}` : `no worker takes jobs of kind ${kind} in queue ${queue}`],
  [/^the pool is inactive or of size 0$/, () => "the built-in workers are switched off"],
  [/^limit group (.+) is full \((\d+)\)$/, (job, name, most) => `limit ${name} is full (${most})`],
  [/^(all \d+ slots|the only slot) of the pool (are|is) busy$/, (job, slots, are) => `${slots} of the built-in workers ${are} busy`],
  [/^buried until a worker has what it needs$/, () => "starts once a worker has what it needs"],
];
/** Why a job waits, from a sentence of the node. */
export function reason(sentence, job) {
  const [known, say] = WORDS.find(([known]) => known.test(sentence)) ?? [];
  return known ? say(job, ...sentence.match(known).slice(1)) : sentence;
}

// ---- What is around it

/** A place is looked for among the first jobs of a queue. */
const FIRST = 500;
/** So many queues are looked at, and how long the page rests after that: at least so long, and so many times as long as it took. */
const QUEUES = 10, REST_MS = 4000, RESTS = 20;
/** What holds a job back so that others pass it. `raftq why` counts in the same way. */
const LETS_PASS = /^limit group .* is full|no (known )?worker /;

const MINUTE = 60_000, HOUR = 60 * MINUTE;
/** A queue's rate is that of the last ten minutes. It says how much the workers can do only if a job has waited for them all the time. */
const RATE_OF = 10 * MINUTE;

const isReady = job => job.status === "queued" && !job.held_by?.length;
/** The built-in workers live as long as their node leads. */
const isElsewhere = job => isAtWork(job) && job.worker && !job.worker.startsWith("pool-");

async function lineOf(queue) {
  const { jobs, next } = await ask(`/v1/jobs?${new URLSearchParams({ queue, status: "queued", order: "priority", limit: FIRST, fields: "id,held_by,changed_at" })}`);
  const isBusy = jobs.some(job => !job.held_by.length && job.changed_at < now() - RATE_OF);
  let many = 0;
  return { queue, isCut: Boolean(next), isBusy, places: jobs.map(job => [job.id, job.held_by.some(text => LETS_PASS.test(text)) ? many : many++]) };
}

/** ", starts in about 18 min", if the queue goes on like in the last minutes. */
function estimate(many, rate) {
  const time = rate ? (many + 1) * HOUR / rate : 0;
  return time > MINUTE && time < 24 * HOUR ? `, starts in about ${duration(time)}` : "";
}

/** How many jobs go before those that only wait for their turn, and which workers are missed. `refresh(jobs)` resolves to whether it has looked. */
export function around() {
  let before = new Map(), cut = new Set(), workers = new Map(), rates = new Map(), known = "", restsUntil = 0;
  return {
    async refresh(jobs) {
      const queues = [...new Set(jobs.filter(isReady).map(job => job.queue))].slice(0, QUEUES), isAway = jobs.some(isElsewhere), wanted = [isAway, ...queues].join("\n");
      // Who sees only his own jobs can't tell how many others go first.
      if (latest.isBarred || !queues.length && !isAway || wanted === known && Date.now() < restsUntil) return false;
      const began = Date.now(), [lines, registry, all] = await Promise.all([Promise.all(queues.map(lineOf)), isAway ? ask("/v1/workers") : { workers: [] }, queues.length ? ask("/v1/queues") : { queues: [] }]);
      before = new Map(lines.flatMap(one => one.places));
      cut = new Set(lines.filter(one => one.isCut).map(one => one.queue));
      workers = new Map(registry.workers.map(worker => [worker.id, worker]));
      rates = new Map(all.queues.filter(queue => lines.some(one => one.queue === queue.name && one.isBusy)).map(queue => [queue.name, queue.ended_per_hour]));
      [known, restsUntil] = [wanted, Date.now() + Math.max(REST_MS, RESTS * (Date.now() - began))];
      return true;
    },
    /** "3 jobs go first, starts in about 18 min" */
    place(job) {
      const many = before.get(job.id);
      if (!isReady(job) || many == null) return isReady(job) && cut.has(job.queue) ? `more than ${digits(FIRST)} jobs go first` : "";
      return many ? `${count(many, "job goes", "jobs go")} first${estimate(many, rates.get(job.queue))}` : "next in line";
    },
    /** "studio is silent for 15 s": its job runs again elsewhere if it stays so. */
    missed(job) {
      const worker = isAtWork(job) && workers.get(job.worker), silent = worker && silence(worker);
      return silent ? `${job.worker} is ${silent}` : "";
    },
  };
}

// ---- All of it

const failed = job => [failure({ ...job, error: job.error_line }), job.error_line && job.fail_reason !== "signal" && ` · ${job.error_line.slice(0, 200)}`];
const blocker = one => `${one.id}${one.status === "buried" ? " (failed)" : ""}`;

/** `near` is what [`around`] has seen. */
export function details(job, near) {
  const place = near.place(job), missed = near.missed(job);
  if (missed) return h("span.said", {}, missed);
  const held = job.held_by?.[0], isUnserved = job.status === "buried" && job.fail_reason === "resources_impossible";
  if (job.status === "running") return bar(job) ?? (job.worker && h("span.dim", {}, `on ${job.worker}`));
  if (job.status === "buried" && job.fail_reason === null) return h("span.dim", {}, "until you run it again");
  if (isUnserved && held) return h("span.why", {}, reason(held, job));
  if (job.status === "delayed" && job.ready_at) return h("span.why", {}, job.fail_reason ? "runs again " : "starts ", coming(job.ready_at), job.fail_reason && [" · ", ...failed(job)]);
  if (job.fail_reason && (hasEnded(job) || job.status === "buried")) return h(job.status === "canceled" ? "span.dim" : "span.said", {}, failed(job));
  const blockers = job.status === "blocked" ? job.blocked_by ?? [] : [];
  if (blockers.length) return h("span.why", {}, `waits for job ${blockers.slice(0, 3).map(blocker).join(", ")}${blockers.length > 3 ? ", …" : ""}`);
  if (["queued", "blocked"].includes(job.status) && held) return h("span.why", {}, reason(held, job));
  return place && h("span.dim", {}, place);
}
