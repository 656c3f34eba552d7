// Divides the cluster's history into the intervals of the throughput chart.

import { attemptsAt, loadActivity } from "../queues/activity.js";
import { ask, now } from "../shared/api.js";
import { span } from "../shared/range.js";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** How far back each of the server's histories reaches, from the finest to the coarsest. */
const HISTORY_REACH = { hour: HOUR + MINUTE, day: DAY + 5 * MINUTE, week: 7 * DAY + 30 * MINUTE, year: Infinity };
const INTERVALS = [
  10_000,
  20_000,
  30_000,
  MINUTE,
  2 * MINUTE,
  5 * MINUTE,
  10 * MINUTE,
  30 * MINUTE,
  HOUR,
  3 * HOUR,
  6 * HOUR,
  DAY,
  7 * DAY,
];
const MIN_BUCKETS = 12;
const MAX_BUCKETS = 72;
/** The server samples its counters just after the end of each step of this length. */
const SAMPLE_MS = 10_000;

/**
 * @typedef {object} Bucket
 * @property {number} from
 * @property {number} to
 * @property {boolean} hasData
 * @property {number} submitted
 * @property {number} succeeded
 * @property {number} failed
 * @property {number} waiting The peak number of ready jobs.
 * @property {number} longestWaitMs
 * @property {number} lastJob The ID of the newest job at the end of the interval.
 */

/**
 * Returns the intervals of the URL's time range, starting at the first activity.
 * @param {URLSearchParams} query
 */
export async function loadBuckets(query) {
  const { start, end } = boundsOf(query);
  const recent = await fetchHistory("hour");
  // A young cluster has all of its data in a finer history than the requested range would need.
  const oldest = Math.max(start, recent.since ?? start);
  const [range] = Object.entries(HISTORY_REACH).find(([, reach]) => oldest >= now() - reach) ?? ["year"];
  const history = range === "hour" ? recent : await fetchHistory(range);

  const samples = samplesOf(history).filter(({ at }) => at > start && at <= end);
  if (samples.length === 0) return [];
  const firstActive = samples.find(
    (sample) => sample.submitted + sample.succeeded + sample.failed + sample.waiting > 0,
  );
  const last = samples[samples.length - 1].at;
  const buckets = emptyBuckets((firstActive ?? samples[0]).at, last, history.step_ms);
  for (const sample of samples) addSample(buckets, sample);
  // A coarse history stores only the last backlog of each step, so the fine history supplies the recent peaks.
  for (const { at, waiting } of samplesOf(recent)) {
    const bucket = bucketAt(buckets, at);
    if (bucket) bucket.waiting = Math.max(bucket.waiting, waiting);
  }
  return buckets;
}

/**
 * Counts the attempts of each queue in the URL's time range. The name `null` stands for the remaining queues.
 * @param {URLSearchParams} query
 */
export async function loadQueueCounts(query) {
  const { start, end } = boundsOf(query);
  const reaching = /** @type {const} */ (["hour", "day", "week"]).find((name) => start >= now() - HISTORY_REACH[name]);
  const { intervals, names } = await loadActivity({ range: reaching ?? "week", by: "queue" });
  const steps = [...intervals.entries()].filter(([, { from, to }]) => to > start && from < end);
  if (steps.length === 0) return null;
  const [[, first], [, last]] = [steps[0], steps[steps.length - 1]];
  const buckets = emptyBuckets(first.from, last.from, first.to - first.from);
  const queues = names.map((series) => {
    const values = buckets.map(() => 0);
    for (const [index, { from }] of steps) values[indexAt(buckets, from)] += attemptsAt(series, index);
    return { name: series.name, values };
  });
  return { intervals: buckets.map((bucket) => ({ ...bucket, hasData: true })), queues, isComplete: Boolean(reaching) };
}

/** @param {URLSearchParams} query */
function boundsOf(query) {
  const [from, to] = span(query);
  const end = Math.min(to ?? Infinity, now());
  return { start: from ?? end - (to ? 30 * DAY : HOUR), end };
}

/**
 * @param {string} range
 * @returns {Promise<StatsHistory>}
 */
function fetchHistory(range) {
  return ask(`/v1/stats/history?range=${range}`);
}

/** @param {StatsHistory} history */
function samplesOf(history) {
  return history.at.map((at, index) => ({
    // Moves the time into the step that the sample describes.
    at: history.step_ms === SAMPLE_MS ? at - SAMPLE_MS / 2 : at - 1,
    submitted: history.submitted[index],
    succeeded: history.succeeded[index],
    failed: history.failed[index],
    waiting: history.waiting[index],
    longestWaitMs: history.oldest_ms[index],
    lastJob: history.last_job[index],
  }));
}

/**
 * @param {number} first
 * @param {number} last
 * @param {number} stepMs
 * @returns {Bucket[]}
 */
function emptyBuckets(first, last, stepMs) {
  const size = INTERVALS.find((interval) => interval >= stepMs && (last - first) / interval < MAX_BUCKETS) ?? 30 * DAY;
  const lastIndex = Math.floor(last / size);
  const length = Math.max(MIN_BUCKETS, lastIndex - Math.floor(first / size) + 1);
  return Array.from({ length }, (_, index) => {
    const from = (lastIndex - length + 1 + index) * size;
    return {
      from,
      to: from + size,
      hasData: false,
      submitted: 0,
      succeeded: 0,
      failed: 0,
      waiting: 0,
      longestWaitMs: 0,
      lastJob: 0,
    };
  });
}

/**
 * @param {Bucket[]} buckets
 * @param {ReturnType<typeof samplesOf>[number]} sample
 */
function addSample(buckets, sample) {
  const bucket = bucketAt(buckets, sample.at);
  if (!bucket) return;
  bucket.hasData = true;
  for (const name of /** @type {const} */ (["submitted", "succeeded", "failed"])) bucket[name] += sample[name];
  for (const name of /** @type {const} */ (["waiting", "longestWaitMs", "lastJob"]))
    bucket[name] = Math.max(bucket[name], sample[name]);
}

/**
 * @param {Bucket[]} buckets
 * @param {number} at
 */
function indexAt([first], at) {
  return Math.floor((at - first.from) / (first.to - first.from));
}

/**
 * @param {Bucket[]} buckets
 * @param {number} at
 * @returns {Bucket | undefined}
 */
function bucketAt(buckets, at) {
  return buckets[indexAt(buckets, at)];
}
