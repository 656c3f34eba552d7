// The recent runs of schedules.

import { date, digits, duration, h, when } from "./dom.js";
import { fetchJobs } from "./job-queries.js";
import { stateLabel, toneOf } from "./job-state.js";
import { failureSummary } from "./job-text.js";
import { styled } from "./render.js";
import { jobHref } from "./routes.js";

/** @typedef {import("../../../clients/typescript/src/schemas.js").Schedule} Schedule */

const RUN_FIELDS = "id,state,exit_code,fail_reason,signal,error_line,received_at,run_ms";
/** The height of the shortest bar, as a percentage of the tallest. */
const MIN_BAR_PERCENT = 35;

/** Why an occurrence submitted no job. */
const SKIP_REASONS = {
  missed: "the cluster was unavailable",
  overlapped: "the previous job was unfinished",
  existed: "a job with the same unique key was unfinished",
  refused: "the job was rejected",
};

/**
 * Returns a function that looks up the stored jobs of a schedule, oldest first.
 * @param {Schedule[]} schedules
 */
export async function loadRuns(schedules) {
  const runIds = (/** @type {Schedule} */ schedule) => schedule.recent_jobs ?? [];
  const jobs = await fetchJobs([...new Set(schedules.flatMap(runIds))], RUN_FIELDS);
  const byId = new Map(jobs.map((job) => [job.id, job]));
  return (/** @type {Schedule} */ schedule) => runIds(schedule).flatMap((id) => byId.get(id) ?? []);
}

/**
 * Returns a bar for each run. The color shows the job's state, and the height its run time.
 * @param {Job[]} runs
 */
export function runBars(runs) {
  const longestMs = Math.max(1, ...runs.map((job) => job.run_ms ?? 0));
  // The newest run comes first, so that the style sheet can cut off the oldest.
  const bars = runs.toReversed().map((job) => {
    const share = job.run_ms === null ? 0 : job.run_ms / longestMs;
    const facts = [date(job.received_at), job.run_ms !== null && duration(job.run_ms), runError(job)];
    const label = `Job ${job.id}: ${stateLabel(job.state)}`;
    return h(
      `a.run-bar.${toneOf(job.state)}`,
      {
        href: jobHref(job.id),
        "data-key": job.id,
        "aria-label": label,
        title: [label, ...facts].filter(Boolean).join(" · "),
      },
      styled(h("span"), { height: `${MIN_BAR_PERCENT + (100 - MIN_BAR_PERCENT) * share}%` }),
    );
  });
  return h("div.runs", {}, bars);
}

/**
 * Returns a text such as "18 succeeded · 2 failed".
 * @param {Job[]} runs
 */
export function runSummary(runs) {
  return [...Map.groupBy(runs, (job) => job.state)]
    .map(([state, jobs]) => `${digits(jobs.length)} ${stateLabel(state)}`)
    .join(" · ");
}

/** @param {Job} job */
export function runError(job) {
  return ["failed", "retrying"].includes(job.state) ? failureSummary(job) : "";
}

/**
 * Explains why the last occurrence submitted no job, if that is the case.
 * @param {Schedule} schedule
 */
export function skipNotice({ last }) {
  if (!last || last.outcome === "submitted") return null;
  const reason = last.error?.message ?? SKIP_REASONS[last.outcome];
  return h(last.error ? "p.error-text" : "p.warning-text", {}, "Skipped ", when(last.slot_at), `: ${reason}`);
}
