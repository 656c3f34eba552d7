// The throughput card of the Overview: finished jobs by outcome, attempts by queue, or the backlog.

import { QueryCache } from "../shared/cache.js";
import { emptyState } from "../shared/controls.js";
import { digits, duration, h } from "../shared/dom.js";
import { sum } from "../shared/job-state.js";
import { ranged, timeOf } from "../shared/range.js";
import { render } from "../shared/render.js";
import { href, queueHref } from "../shared/routes.js";
import { loadBuckets, loadQueueCounts } from "./throughput-data.js";
import { TimeChart } from "../shared/time-chart.js";
import { timeSelect } from "../shared/time-select.js";

const MODES = { status: "By outcome", queue: "By queue", backlog: "Backlog" };
/** The number of colors in the stylesheet. The remaining queues share one series. */
const MAX_QUEUE_SERIES = 6;
const HISTORY_CACHE_MS = 5000;

/** @typedef {import("./throughput-data.js").Bucket} Bucket */
/** @typedef {import("../shared/time-chart.js").Interval} Interval */
/** @typedef {import("../shared/time-chart.js").ChartData & { caption: string, legend: Content }} Presentation */

export class Throughput {
  #header = h("header");
  #summary = h("div.chart-summary");
  #chart = new TimeChart("Throughput");
  node = h("section.card.throughput", { "aria-label": "Throughput" }, this.#header, this.#summary, this.#chart.node);
  /** @type {QueryCache<Presentation | null>} */
  #cache = new QueryCache(HISTORY_CACHE_MS);
  /** @type {Presentation | null} */
  #presentation = null;

  /** @param {URLSearchParams} query */
  async load(query) {
    this.#presentation = await this.#cache.get(String(query), async () => {
      const mode = modeOf(query);
      if (mode === "queue") return byQueue(query);
      const buckets = await loadBuckets(query);
      if (buckets.length === 0) return null;
      return mode === "backlog" ? backlog(buckets) : byOutcome(buckets, query);
    });
  }

  /** @param {Route} route */
  render(route) {
    const { query } = route;
    const modes = Object.entries(MODES).map(([mode, label]) =>
      h(
        "a",
        {
          href: href("", { ...Object.fromEntries(query), chart: mode }),
          "aria-current": mode === modeOf(query) ? "true" : null,
        },
        label,
      ),
    );
    render(
      this.#header,
      h("h2", {}, "Throughput"),
      h("div.actions", {}, h("nav.segmented", { "aria-label": "Chart" }, modes), timeSelect(route, "Last hour")),
    );
    const presentation = this.#presentation;
    this.#chart.node.hidden = !presentation;
    if (presentation) {
      render(this.#summary, h("div.legend", {}, presentation.legend), h("span.dim", {}, presentation.caption));
      this.#chart.update(presentation);
    } else {
      render(
        this.#summary,
        emptyState("overview", ranged(query) ? "No data for this time range" : "The chart starts in a few seconds"),
      );
    }
  }
}

/** @param {URLSearchParams} query */
function modeOf(query) {
  return Object.keys(MODES).find((mode) => mode === query.get("chart")) ?? "status";
}

/** @param {Interval[]} intervals */
function intervalOf([{ from, to }]) {
  return duration(to - from);
}

/** @param {Interval} interval */
function finishedJobsHref({ from, to }) {
  return href("jobs", { from: new Date(from).toISOString(), to: new Date(to).toISOString() });
}

/**
 * @param {{ label: string, tone: string, values: number[] }} series
 * @param {string} url
 */
function legendLink({ label, tone, values }, url) {
  return h(`a.${tone}`, { href: url }, h("b", {}, digits(sum(values))), ` ${label}`);
}

/**
 * @param {Bucket[]} buckets
 * @param {URLSearchParams} query
 * @returns {Presentation}
 */
function byOutcome(buckets, query) {
  const series = /** @type {const} */ (["succeeded", "failed"]).map((status) => ({
    label: status,
    tone: status,
    values: buckets.map((bucket) => bucket[status]),
  }));
  const submitted = sum(buckets.map((bucket) => bucket.submitted));
  const firstId = Math.max(...buckets.map((bucket) => bucket.lastJob)) - submitted + 1;
  const submittedHref = href("jobs", {
    archived: true,
    q: `id >= ${firstId} and id < ${firstId + submitted}`,
    after: firstId + submitted,
  });
  const time = ranged(query) ? timeOf(query) : { ended: "hour" };
  return {
    kind: "counts",
    intervals: buckets,
    series,
    caption: `Finished jobs per ${intervalOf(buckets)}`,
    legend: [
      series.map((entry) => legendLink(entry, href("jobs", { state: entry.label, ...time }))),
      h("a.plain", { href: submittedHref }, h("b", {}, digits(submitted)), " submitted"),
    ],
    notes: buckets.map((bucket) => `${digits(bucket.submitted)} submitted`),
    hrefOf: finishedJobsHref,
  };
}

/**
 * @param {URLSearchParams} query
 * @returns {Promise<Presentation | null>}
 */
async function byQueue(query) {
  const counts = await loadQueueCounts(query);
  if (!counts) return null;
  const { intervals, queues, isComplete } = counts;
  const ranked = queues.filter(({ values }) => sum(values) > 0).sort((a, b) => sum(b.values) - sum(a.values));
  const busiest = ranked.filter(({ name }) => name !== null).slice(0, MAX_QUEUE_SERIES);
  const series = busiest
    .map(({ name, values }) => ({ label: String(name), values }))
    // Alphabetical order keeps each queue's color stable when the ranking changes.
    .sort((a, b) => a.label.localeCompare(b.label))
    .map((entry, index) => ({ ...entry, tone: `series-${index}` }));
  const legend = series.map((entry) => legendLink(entry, queueHref(entry.label)));
  const rest = ranked.filter((queue) => !busiest.includes(queue));
  if (rest.length > 0) {
    const values = intervals.map((_, index) => sum(rest.map((queue) => queue.values[index])));
    const others = { label: "other queues", tone: "canceled", values };
    series.push(others);
    legend.push(legendLink(others, "#/queues"));
  }
  const caption = `Attempts per ${intervalOf(intervals)}${isComplete ? "" : " (last 7 days only)"}`;
  return { kind: "counts", intervals, series, legend, caption, hrefOf: finishedJobsHref };
}

/**
 * @param {Bucket[]} buckets
 * @returns {Presentation}
 */
function backlog(buckets) {
  const values = buckets.map((bucket) => bucket.waiting);
  const longestWaitMs = Math.max(...buckets.map((bucket) => bucket.longestWaitMs));
  return {
    kind: "counts",
    intervals: buckets,
    series: [{ label: "waiting", tone: "waiting", values }],
    caption: "Jobs waiting for a worker",
    legend: [
      h("span.waiting", {}, h("b", {}, digits(Math.max(...values))), " at the peak"),
      longestWaitMs > 0 && h("span.plain", {}, h("b", {}, duration(longestWaitMs)), " longest wait"),
    ],
    notes: buckets.map(({ longestWaitMs: ms }) => (ms > 0 ? `longest wait ${duration(ms)}` : "")),
    hrefOf: () => href("jobs", { state: "waiting", sort: "oldest" }),
  };
}
