// What a job takes of what it may take: run time and memory, each beside its limit.

import { ask, now, number } from "./api.js";
import { duration, h, memory } from "./dom.js";
import { isFinished as hasEnded, isRunning as isAtWork } from "./job-state.js";
import { elapsed, runsSince } from "./progress.js";

/** The limits of the job's current op. */
export const limitsOf = job => ({ seconds: number(job.timeout_s), ram_mb: job.max_ram_mb });

const beside = (taken, limit) => !limit ? taken : taken ? h("span", { title: `${taken} of ${limit}` }, taken, h("span.dim", {}, ` of ${limit}`)) : h("span.dim", {}, `up to ${limit}`);
const hasRun = job => isAtWork(job) || hasEnded(job) || job.status === "buried";

/** "4 min of 1 h" */
export function runTime(job, { seconds } = {}) {
  const taken = isAtWork(job) ? elapsed(job) : job.run_ms != null ? duration(job.run_ms) : "";
  // "1 min 32 s" has no room beside a limit.
  return taken && seconds ? beside(taken.split(" ").slice(0, 2).join(" "), duration(seconds * 1000)) : taken;
}

/** "120 MB of 2 GB". `live` is what a running command takes now, if that is known. */
export function memoryTaken(job, { ram_mb: most } = {}, live) {
  const taken = live ?? job.peak_ram_mb;
  return beside(taken ? memory(taken) : "", hasRun(job) && most && memory(most));
}

/** So many jobs are asked about, once they have run for a while, and so rarely. */
const ASKED = 12, AFTER_MS = 4000, REST_MS = 10_000;
/** What running commands take now. Only the leader's own workers tell it; others do at the end. `refresh(jobs)` resolves to whether it has asked. */
export function liveMemory() {
  let known = new Map(), asked = "", restsUntil = 0;
  return {
    of: job => job.status === "running" ? known.get(job.id) : undefined,
    async refresh(jobs) {
      const own = jobs.filter(job => job.status === "running" && job.worker?.startsWith("pool-") && now() - runsSince(job) > AFTER_MS).slice(0, ASKED), wanted = own.map(job => job.id).join();
      if (!wanted || wanted === asked && Date.now() < restsUntil) return false;
      [asked, restsUntil] = [wanted, Date.now() + REST_MS];
      known = new Map(await Promise.all(own.map(async job => [job.id, (await ask(`/v1/jobs/${job.id}/output`)).ram_mb])));
      return true;
    },
  };
}
