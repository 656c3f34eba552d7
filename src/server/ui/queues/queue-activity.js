// The activity of one queue: its regressions, charts and job names. The URL selects the time range and a job name.

import { loadActivity } from "./activity.js";
import { QueryCache } from "../shared/cache.js";
import { card, emptyState } from "../shared/controls.js";
import { h } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { describeRegression, nameTable, severity } from "./name-table.js";
import { QueueCharts } from "./queue-charts.js";
import { findRegressions } from "./regressions.js";
import { render } from "../shared/render.js";
import { href, queueHref } from "../shared/routes.js";

/** @type {Record<import("./activity.js").ActivityRange, string>} */
const RANGES = { hour: "1 hour", day: "24 hours", week: "7 days" };
const CACHE_MS = 5000;
/** The table shows the remaining regressions. */
const MAX_HIGHLIGHTS = 3;

/** @typedef {Awaited<ReturnType<typeof loadRows>>} ActivityRows */

export class QueueActivity {
  highlights = h("ul.regressions", { "aria-label": "Regressions" });
  names = h("div.name-card");
  #header = h("header");
  #empty = h("div");
  #charts = new QueueCharts();
  node = h("section.card.activity", { "aria-label": "Activity" }, this.#header, this.#empty, this.#charts.node);
  /** @type {QueryCache<ActivityRows>} */
  #cache = new QueryCache(CACHE_MS);
  /** @type {ActivityRows | null} */
  #data = null;
  #queue;

  /** @param {string} queue */
  constructor(queue) {
    this.#queue = queue;
  }

  /** @param {URLSearchParams} query */
  async load(query) {
    const range = rangeOf(query);
    this.#data = await this.#cache.get(range, () => loadRows(this.#queue, range));
  }

  /** @param {URLSearchParams} query */
  render(query) {
    if (!this.#data) return;
    const { isEmpty, intervals, total, rows } = this.#data;
    const name = query.get("name");
    const selected = name ? rows.find(({ series }) => series.name === name) : total;
    /** @param {Params} changes */
    const hrefWith = (changes) => queueHref(this.#queue, { ...Object.fromEntries(query), ...changes });
    const selection = { queue: this.#queue, name };

    this.#renderHeader(query, hrefWith);
    this.#charts.node.hidden = isEmpty || !selected;
    render(this.#empty, this.#charts.node.hidden && emptyState("overview", "No attempts in this time range"));
    if (selected && !isEmpty) {
      /** @param {import("../shared/time-chart.js").Interval} interval */
      const hrefOf = ({ from, to }) =>
        href("jobs", { ...selection, from: new Date(from).toISOString(), to: new Date(to).toISOString() });
      this.#charts.update(selected.series, { intervals, hrefOf }, selected.regressions);
    }
    render(this.highlights, highlights(rows, intervals, name, hrefWith));
    const hint = h("span.dim", {}, "Select a name to see its charts and failures");
    render(this.names, rows.length > 0 && card("By job name", hint, nameTable(rows, intervals, query, hrefWith)));
  }

  /**
   * @param {URLSearchParams} query
   * @param {(changes: Params) => string} hrefWith
   */
  #renderHeader(query, hrefWith) {
    const name = query.get("name");
    const ranges = Object.entries(RANGES).map(([range, label]) =>
      h("a", { href: hrefWith({ range }), "aria-current": range === rangeOf(query) ? "true" : null }, label),
    );
    const chip = { href: hrefWith({ name: null }), "aria-label": `${name} (remove filter)` };
    render(
      this.#header,
      h("h2", {}, "Activity"),
      name && [
        h("a.chip", chip, h("span.truncate", {}, name), icon("close")),
        h("a", { href: href("jobs", { queue: this.#queue, name }) }, "Show jobs"),
      ],
      h("nav.segmented", { "aria-label": "Time range", "data-key": "range" }, ranges),
    );
  }
}

/** @param {URLSearchParams} query */
function rangeOf(query) {
  const range = query.get("range");
  return range === "day" || range === "week" ? range : "hour";
}

/**
 * @param {string} queue
 * @param {import("./activity.js").ActivityRange} range
 */
async function loadRows(queue, range) {
  const { total, names, ...timeline } = await loadActivity({ queue, range });
  /** @param {ActivitySeries} series */
  const rowOf = (series) => ({ series, regressions: findRegressions(series) });
  return { ...timeline, total: rowOf(total), rows: names.map(rowOf) };
}

/**
 * @param {import("./name-table.js").NameRow[]} rows
 * @param {import("../shared/time-chart.js").Interval[]} intervals
 * @param {string | null} selectedName
 * @param {(changes: Params) => string} hrefWith
 */
function highlights(rows, intervals, selectedName, hrefWith) {
  const all = rows.flatMap(({ series: { name }, regressions }) =>
    regressions.map((regression) => ({ name, regression })),
  );
  const worst = all.sort((a, b) => severity(b.regression) - severity(a.regression)).slice(0, MAX_HIGHLIGHTS);
  return worst.map(({ name, regression }) => {
    const description = describeRegression(regression, intervals);
    const subject = name ?? (rows.length > 1 ? "Other jobs" : "Jobs");
    return h(
      "li",
      { "data-key": JSON.stringify([name, regression.kind]) },
      h(
        `a.${description.tone}`,
        { href: hrefWith({ name }), "aria-current": name !== null && name === selectedName ? "true" : null },
        description.icon,
        h("span", {}, h("b", {}, subject), " ", h("span.period", {}, description.headline)),
        " ",
        h("small", {}, description.evidence),
      ),
    );
  });
}
