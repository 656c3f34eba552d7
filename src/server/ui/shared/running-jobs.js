// A compact list of running jobs, for the Overview and the Workers view.

import { joined } from "./controls.js";
import { h } from "./dom.js";
import { jobTitle } from "../jobs/job-row.js";
import { bar } from "./progress.js";
import { jobHref } from "./routes.js";
import { limitsOf, memoryTaken, runTime } from "./usage.js";

export const RUNNING_FIELDS =
  "id,name,title,index,queue,state,status,worker,started_at,run_started_at,progress,resources,timeout_s,max_ram_mb";

/**
 * @param {Job[]} jobs
 * @param {(job: Job) => number | undefined} liveMemoryOf
 */
export function runningJobs(jobs, liveMemoryOf = () => undefined) {
  return h(
    "ul.rows.running-jobs",
    {},
    jobs.map((job) => {
      const limits = limitsOf(job);
      return h(
        "li",
        { "data-key": job.id },
        h("a", { href: jobHref(job.id) }, String(job.id)),
        h("div.summary", {}, h("p.truncate", {}, jobTitle(job)), bar(job)),
        h("span.dim.usage", {}, joined([runTime(job, limits), memoryTaken(job, limits, liveMemoryOf(job))])),
      );
    }),
  );
}
