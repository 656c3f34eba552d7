// Reads the attempts that the server has recorded by queue and by job name.

import { ask } from "../shared/api.js";
import { queryString } from "../shared/routes.js";

/** Fewer steps would stretch a queue's first minutes across the whole chart. */
const MIN_STEPS = 15;

/** @typedef {"hour" | "day" | "week"} ActivityRange */

/**
 * Returns the activity from the first step that has any, with the interval of each step.
 * @param {{ range: ActivityRange, queue?: string, by?: "queue" }} params
 */
export async function loadActivity(params) {
  /** @type {Activity} */
  const { at, step_ms: stepMs, total, names } = await ask(`/v1/stats/activity?${queryString(params)}`);
  const firstActive = at.findIndex((_, index) => attemptsAt(total, index) > 0 || total.wait_ms.p50[index] !== null);
  const start = Math.max(0, Math.min(firstActive, at.length - MIN_STEPS));
  return {
    isEmpty: firstActive < 0,
    intervals: at.slice(start).map((from) => ({ from, to: from + stepMs, hasData: true })),
    total: sliceSeries(total, start),
    names: names.map((series) => sliceSeries(series, start)),
  };
}

/**
 * Returns the number of attempts that ended in a step.
 * @param {ActivitySeries} series
 * @param {number} index
 */
export function attemptsAt(series, index) {
  return series.succeeded[index] + series.failed_attempts[index];
}

/**
 * Formats a ratio without rounding a few failures to 0%, or a few successes to 100%.
 * @param {number} ratio
 */
export function percent(ratio) {
  if (ratio > 0 && ratio < 0.01) return "<1%";
  return `${ratio < 1 ? Math.min(99, Math.round(100 * ratio)) : 100}%`;
}

/**
 * @param {ActivitySeries} series
 * @param {number} start
 * @returns {ActivitySeries}
 */
function sliceSeries(series, start) {
  /** @param {ActivitySeries["run_ms"]} percentiles */
  const slice = ({ p50, p95, p99 }) => ({ p50: p50.slice(start), p95: p95.slice(start), p99: p99.slice(start) });
  return {
    ...series,
    succeeded: series.succeeded.slice(start),
    failed_attempts: series.failed_attempts.slice(start),
    run_ms: slice(series.run_ms),
    wait_ms: slice(series.wait_ms),
  };
}
