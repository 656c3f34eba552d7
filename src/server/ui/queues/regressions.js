// Finds the period in which a job started to fail or became slow.
//
// Both searches look for the consecutive steps that stand out most from the other steps, which is the split with the
// largest weighted variance between the two groups. Unlike a single change point, this also finds an incident's end.

import { attemptsAt } from "./activity.js";
import { sum } from "../shared/job-state.js";

/** Fewer attempts are no evidence of a trend. */
const MIN_ATTEMPTS = 5;
const MIN_FAILURE_RATIO = 0.1;
const MIN_FAILURE_GROWTH = 3;
/** Without a healthy period to compare with, at least this share of the attempts must have failed. */
const CONSTANT_FAILURE_RATIO = 0.5;
const MIN_SLOWDOWN = 2;
const MIN_SLOWDOWN_MS = 50;
/** The square of a t-statistic. The search tries thousands of periods, so the usual threshold of 4 would report noise. */
const MIN_SIGNIFICANCE = 25;

/**
 * @typedef {object} Regression
 * @property {"failing" | "slower"} kind
 * @property {number} first The index of the first affected step.
 * @property {number} last
 * @property {boolean} isOngoing
 * @property {number} during The failure ratio, or the median run time in milliseconds.
 * @property {number | null} usual The same value for the other steps, if they differ.
 */

/** @typedef {{ index: number, value: number, weight: number }} Point */

/**
 * @param {ActivitySeries} series
 * @returns {Regression[]}
 */
export function findRegressions(series) {
  return [findFailures(series), findSlowdown(series)].filter((regression) => regression !== null);
}

/**
 * @param {ActivitySeries} series
 * @returns {Regression | null}
 */
function findFailures(series) {
  const points = series.failed_attempts.flatMap((failed, index) => {
    const weight = attemptsAt(series, index);
    return weight > 0 ? [{ index, value: failed / weight, weight }] : [];
  });
  if (sum(series.failed_attempts) < MIN_ATTEMPTS) return null;
  const ratio = mean(points);
  const peak = findPeak(points);
  // Each attempt either fails or succeeds, so the variance follows from the ratio.
  if (peak && peak.score > MIN_SIGNIFICANCE * ratio * (1 - ratio)) {
    const [during, usual] = [mean(peak.inside), mean(peak.outside)];
    if (during >= Math.max(MIN_FAILURE_RATIO, MIN_FAILURE_GROWTH * usual))
      return { kind: "failing", ...periodOf(peak.inside, points), during, usual };
  }
  if (ratio < CONSTANT_FAILURE_RATIO) return null;
  const failing = points.filter(({ value }) => value > 0);
  return { kind: "failing", ...periodOf(failing, points), during: ratio, usual: null };
}

/**
 * Compares logarithms, so that one very slow step does not outweigh a lasting change.
 * @param {ActivitySeries} series
 * @returns {Regression | null}
 */
function findSlowdown(series) {
  const points = series.run_ms.p50.flatMap((ms, index) => {
    const weight = Math.min(MIN_ATTEMPTS, attemptsAt(series, index));
    return ms !== null && weight > 0 ? [{ index, value: Math.log(Math.max(1, ms)), weight }] : [];
  });
  const peak = findPeak(points);
  // A job that became faster also has a slow period, but that period comes first.
  if (!peak || peak.inside[0] === points[0]) return null;
  const variance = (squaredError(peak.inside) + squaredError(peak.outside)) / Math.max(1, points.length - 2);
  const [during, usual] = [Math.exp(mean(peak.inside)), Math.exp(mean(peak.outside))];
  const isSlower = during >= Math.max(MIN_SLOWDOWN * usual, usual + MIN_SLOWDOWN_MS);
  if (!isSlower || peak.score <= MIN_SIGNIFICANCE * variance) return null;
  return { kind: "slower", ...periodOf(peak.inside, points), during, usual };
}

/**
 * Returns the consecutive points whose values exceed the other points by the most.
 * @param {Point[]} points
 */
function findPeak(points) {
  const [totalWeight, overall] = [weightOf(points), mean(points)];
  let best = { score: 0, start: 0, end: 0 };
  for (let start = 0; start < points.length; start += 1) {
    let [weight, excess] = [0, 0];
    for (let end = start + 1; end <= points.length; end += 1) {
      weight += points[end - 1].weight;
      excess += points[end - 1].weight * (points[end - 1].value - overall);
      if (excess <= 0 || Math.min(weight, totalWeight - weight) < MIN_ATTEMPTS) continue;
      const score = (excess ** 2 * totalWeight) / (weight * (totalWeight - weight));
      if (score > best.score) best = { score, start, end };
    }
  }
  const { score, start, end } = best;
  return score > 0 ? { score, inside: points.slice(start, end), outside: points.toSpliced(start, end - start) } : null;
}

/**
 * A regression has ended only if enough attempts followed it.
 * @param {Point[]} affected
 * @param {Point[]} points
 */
function periodOf(affected, points) {
  const [first, last] = [affected[0].index, affected[affected.length - 1].index];
  return { first, last, isOngoing: weightOf(points.filter(({ index }) => index > last)) < MIN_ATTEMPTS };
}

/** @param {Point[]} points */
function weightOf(points) {
  return sum(points.map(({ weight }) => weight));
}

/** @param {Point[]} points */
function mean(points) {
  return sum(points.map(({ value, weight }) => value * weight)) / weightOf(points);
}

/** @param {Point[]} points */
function squaredError(points) {
  const center = mean(points);
  return sum(points.map(({ value, weight }) => weight * (value - center) ** 2));
}
