// The recent runs of schedules.

import { errorText } from "../shared/api.js";
import { count, date, digits, duration, h, when } from "../shared/dom.js";
import { fetchJobs } from "../shared/job-queries.js";
import { stateLabel, toneOf } from "../shared/job-state.js";
import { failureSummary } from "../shared/job-text.js";
import { styled } from "../shared/render.js";
import { jobHref } from "../shared/routes.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Schedule} Schedule */
/** @typedef {{ id: number, state: Job["state"], at: number, runMs: number | null, problem: string }} Run */

const RUN_FIELDS = "id,state,exit_code,fail_reason,signal,error_line,received_at,run_ms";
/** The height of the shortest bar, as a percentage of the tallest. */
const MIN_BAR_PERCENT = 35;

/** Why an occurrence submitted no job. */
const SKIP_REASONS = {
  missed: "the cluster was unavailable",
  overlapped: "an earlier run was unfinished",
  existed: "a job with the same unique key was unfinished",
  refused: "the job was rejected",
};

/**
 * Returns a function that looks up the runs of a schedule, oldest first.
 * @param {Schedule[]} schedules
 * @returns {Promise<(schedule: Schedule) => Run[]>}
 */
export async function loadRuns(schedules) {
  const jobIds = (/** @type {Schedule} */ { runs, recent_jobs: ids = [] }) => runs?.map((run) => run.job) ?? ids;
  const jobs = await fetchJobs([...new Set(schedules.flatMap(jobIds))], RUN_FIELDS);
  const byId = new Map(jobs.map((job) => [job.id, job]));

  // Until the cluster has recorded a run, only the jobs are known.
  return (schedule) =>
    schedule.runs?.map((run) => recordedRun(run, byId.get(run.job))) ??
    jobIds(schedule)
      .flatMap((id) => byId.get(id) ?? [])
      .map((job) => ({ id: job.id, state: job.state, at: job.received_at, runMs: job.run_ms, problem: errorOf(job) }));
}

/**
 * @param {NonNullable<Schedule["runs"]>[number]} run
 * @param {Job | undefined} job Absent if the job was deleted.
 * @returns {Run}
 */
function recordedRun(run, job) {
  const problems = [
    job && errorOf(job),
    run.failed > 0 && `${digits(run.failed)} of its jobs failed`,
    run.reused && "only reused earlier jobs in a group",
  ];
  const problem = problems.filter(Boolean).join(" · ");
  return { id: run.job, state: run.state, at: run.slot_at ?? run.submitted_at, runMs: job?.run_ms ?? null, problem };
}

/**
 * Returns a bar for each run. The color shows its state, and the height the run time of its job.
 * @param {Run[]} runs
 */
export function runBars(runs) {
  const longestMs = Math.max(1, ...runs.map((run) => run.runMs ?? 0));
  // The newest run comes first, so that the style sheet can cut off the oldest.
  const bars = runs.toReversed().map((run) => {
    const share = run.runMs === null ? 0 : run.runMs / longestMs;
    const facts = [date(run.at), run.runMs !== null && duration(run.runMs), run.problem];
    const label = `Job ${run.id}: ${stateLabel(run.state)}`;
    return h(
      `a.run-bar.${toneOf(run.state)}`,
      {
        href: jobHref(run.id),
        "data-key": run.id,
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
 * @param {Run[]} runs
 */
export function runSummary(runs) {
  return [...Map.groupBy(runs, (run) => run.state)]
    .map(([state, alike]) => `${digits(alike.length)} ${stateLabel(state)}`)
    .join(" · ");
}

/** @param {Job} job */
function errorOf(job) {
  return ["failed", "retrying"].includes(job.state) ? failureSummary(job) : "";
}

/**
 * Counts the recent runs that were missed, and explains why the last occurrence submitted no job.
 * @param {Schedule} schedule
 */
export function skipNotice({ last, skipped_runs: skipped = [] }) {
  const missed = skipped.filter((slot) => slot.outcome === "missed");
  const latest = missed.at(-1);
  const notices = [
    latest && h("p.error-text", {}, `Missed ${count(missed.length, "recent run")}, the last `, when(latest.slot_at)),
  ];
  if (!last || last.outcome === "submitted" || last.slot_at === latest?.slot_at) return notices;

  const reason = last.error ? errorText(last.error) : SKIP_REASONS[last.outcome];
  const style = last.error ? "p.error-text" : "p.warning-text";
  return [h(style, {}, "Skipped ", when(last.slot_at), `: ${reason}`), ...notices];
}
