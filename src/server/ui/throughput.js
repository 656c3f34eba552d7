// The throughput card of the Overview: finished jobs by status or by queue, or the backlog.

import { BarChart } from "./bar-chart.js";
import { QueryCache } from "./cache.js";
import { emptyState } from "./controls.js";
import { digits, duration, h } from "./dom.js";
import { sum } from "./job-status.js";
import { ranged, timeOf } from "./range.js";
import { render } from "./render.js";
import { href } from "./routes.js";
import { countByQueue, loadBuckets } from "./throughput-data.js";
import { timeSelect } from "./time-select.js";

const MODES = { status: "By status", queue: "By queue", backlog: "Backlog" };
/** The number of colors in the stylesheet. The remaining queues share one series. */
const MAX_QUEUE_SERIES = 6;
const HISTORY_CACHE_MS = 5000;

/** @typedef {import("./throughput-data.js").Bucket} Bucket */
/** @typedef {import("./bar-chart.js").ChartData & { caption: string, legend: Content }} Presentation */

export class Throughput {
  #header = h("header");
  #summary = h("div.chart-summary");
  #chart = new BarChart();
  node = h("section.card.throughput", { "aria-label": "Throughput" }, this.#header, this.#summary, this.#chart.node);
  /** @type {QueryCache<Presentation | null>} */
  #cache = new QueryCache(HISTORY_CACHE_MS);
  /** @type {Presentation | null} */
  #presentation = null;

  /** @param {URLSearchParams} query */
  async load(query) {
    this.#presentation = await this.#cache.get(String(query), async () => {
      const buckets = await loadBuckets(query);
      if (buckets.length === 0) return null;
      const mode = modeOf(query);
      if (mode === "backlog") return backlog(buckets);
      return mode === "queue" ? byQueue(buckets, query) : byStatus(buckets, query);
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

/** @param {Bucket[]} buckets */
function intervalOf([{ from, to }]) {
  return duration(to - from);
}

/** @param {Bucket} bucket */
function finishedJobsHref({ from, to }) {
  return href("jobs", { from: new Date(from).toISOString(), to: new Date(to).toISOString() });
}

/**
 * @param {import("./bar-chart.js").ChartData["series"][number]} series
 * @param {Params} filter
 * @param {URLSearchParams} query
 */
function legendLink({ label, tone, values }, filter, query) {
  const time = ranged(query) ? timeOf(query) : { ended: "hour" };
  return h(`a.${tone}`, { href: href("jobs", { ...filter, ...time }) }, h("b", {}, digits(sum(values))), ` ${label}`);
}

/**
 * @param {Bucket[]} buckets
 * @param {URLSearchParams} query
 * @returns {Presentation}
 */
function byStatus(buckets, query) {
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
  return {
    buckets,
    series,
    caption: `Finished jobs per ${intervalOf(buckets)}`,
    legend: [
      series.map((entry) => legendLink(entry, { status: entry.label }, query)),
      h("a.plain", { href: submittedHref }, h("b", {}, digits(submitted)), " submitted"),
    ],
    noteOf: (bucket) => `${digits(bucket.submitted)} submitted`,
    hrefOf: finishedJobsHref,
  };
}

/**
 * @param {Bucket[]} buckets
 * @param {URLSearchParams} query
 * @returns {Promise<Presentation>}
 */
async function byQueue(buckets, query) {
  const { byQueue: counts, isComplete } = await countByQueue(buckets);
  const ranked = [...counts].sort(([, a], [, b]) => sum(b) - sum(a));
  // Alphabetical order keeps each queue's color stable when the ranking changes.
  const named = ranked.slice(0, MAX_QUEUE_SERIES).sort(([a], [b]) => a.localeCompare(b));
  const series = named.map(([label, values], index) => ({ label, tone: `series-${index}`, values }));
  const legend = series.map((entry) => legendLink(entry, { queue: entry.label }, query));
  if (ranked.length > MAX_QUEUE_SERIES) {
    const values = buckets.map((_, index) => sum(ranked.slice(MAX_QUEUE_SERIES).map(([, other]) => other[index])));
    const others = { label: "other queues", tone: "canceled", values };
    series.push(others);
    legend.push(legendLink(others, {}, query));
  }
  const coverage = isComplete ? "" : ` (newest ${digits(sum(ranked.map(([, values]) => sum(values))))} jobs only)`;
  return {
    buckets,
    series,
    legend,
    caption: `Finished jobs per ${intervalOf(buckets)}${coverage}`,
    noteOf: () => "",
    hrefOf: finishedJobsHref,
  };
}

/**
 * @param {Bucket[]} buckets
 * @returns {Presentation}
 */
function backlog(buckets) {
  const values = buckets.map((bucket) => bucket.waiting);
  const longestWaitMs = Math.max(...buckets.map((bucket) => bucket.longestWaitMs));
  return {
    buckets,
    series: [{ label: "waiting", tone: "waiting", values }],
    caption: "Jobs waiting for a worker",
    legend: [
      h("span.waiting", {}, h("b", {}, digits(Math.max(...values))), " at the peak"),
      longestWaitMs > 0 && h("span.plain", {}, h("b", {}, duration(longestWaitMs)), " longest wait"),
    ],
    noteOf: (bucket) => (bucket.longestWaitMs > 0 ? `longest wait ${duration(bucket.longestWaitMs)}` : ""),
    hrefOf: () => href("jobs", { status: "waiting", sort: "oldest" }),
  };
}
