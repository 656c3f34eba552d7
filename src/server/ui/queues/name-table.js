// The table that compares the job names of a queue, and the sentences that describe their regressions.

import { attemptsAt, percent } from "./activity.js";
import { canvas, columns, line } from "../shared/chart-shapes.js";
import { count, date, digits, duration, h } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { optionalDuration } from "./queue-charts.js";

/** A column of a sparkline that represents any failure is at least this high, in percent. */
const MIN_FAILURE_HEIGHT = 5;
/** More rows would push the failures far below the charts. */
const INITIAL_ROWS = 10;

/** @typedef {import("./regressions.js").Regression} Regression */
/** @typedef {import("../shared/time-chart.js").Interval} Interval */
/** @typedef {{ series: ActivitySeries, regressions: Regression[] }} NameRow */

/** @type {Record<string, { title: string, rankOf: (row: NameRow) => number }>} Higher ranks come first. */
const COLUMNS = {
  trend: { title: "Job name", rankOf: (row) => Math.max(0, ...row.regressions.map(severity)) },
  succeeded: { title: "Succeeded", rankOf: ({ series }) => series.summary.succeeded },
  failed: { title: "Failed attempts", rankOf: ({ series }) => series.summary.failed_attempts },
  run: { title: "Run p50", rankOf: ({ series }) => series.summary.run_ms.p50 ?? -1 },
  slowest: { title: "Run p95", rankOf: ({ series }) => series.summary.run_ms.p95 ?? -1 },
  wait: { title: "Wait p95", rankOf: ({ series }) => series.summary.wait_ms.p95 ?? -1 },
};

/**
 * @param {NameRow[]} rows
 * @param {Interval[]} intervals
 * @param {URLSearchParams} query
 * @param {(changes: Params) => string} hrefWith
 */
export function nameTable(rows, intervals, query, hrefWith) {
  const sort = Object.keys(COLUMNS).find((name) => name === query.get("sort")) ?? "trend";
  const { rankOf } = COLUMNS[sort];
  const sorted = rows.toSorted((a, b) => rankOf(b) - rankOf(a) || attemptsOf(b) - attemptsOf(a));
  /** @param {string} name */
  const heading = (name) =>
    h(
      `th.by-${name}`,
      { scope: "col", "aria-sort": name === sort ? (name === "trend" ? "other" : "descending") : null },
      h("a", { href: hrefWith({ sort: name === "trend" ? null : name }) }, COLUMNS[name].title),
    );
  const headings = [
    heading("trend"),
    h("th.attempts-trend", { scope: "col" }, "Attempts"),
    ["succeeded", "failed"].map(heading),
    h("th.run-trend", { scope: "col" }, "Run time"),
    ["run", "slowest", "wait"].map(heading),
  ];
  const visible = query.has("all") ? sorted : sorted.slice(0, INITIAL_ROWS);
  const body = visible.map((row) => {
    const { name } = row.series;
    const isSelected = name !== null && name === query.get("name");
    return nameRow(row, intervals, { isSelected, url: name && hrefWith({ name: isSelected ? null : name }) });
  });
  return [
    h("table.names", { "aria-label": "Job names" }, h("thead", {}, h("tr", {}, headings)), h("tbody", {}, body)),
    rows.length > visible.length &&
      h(
        "footer",
        {},
        h("a", { href: hrefWith({ all: true }) }, `Show ${count(rows.length - visible.length, "more name")}`),
      ),
  ];
}

/**
 * Ongoing regressions outrank those that ended, and failures outrank slowdowns.
 * @param {Regression} regression
 */
export function severity({ kind, isOngoing }) {
  return 1 + Number(kind === "failing") + 2 * Number(isOngoing);
}

/**
 * Returns a headline such as "failing since 14:05", and the evidence for it.
 * @param {Regression} regression
 * @param {Interval[]} intervals
 */
export function describeRegression({ kind, first, last, isOngoing, during, usual }, intervals) {
  const start = date(intervals[first].from);
  const period = isOngoing ? `since ${start}` : `from ${start} to ${date(intervals[last].to)}`;
  if (kind === "failing") {
    return {
      tone: isOngoing ? "failed" : "canceled",
      icon: icon("failed"),
      headline: `${isOngoing ? "failing" : "failed"} ${period}`,
      evidence: `${percent(during)} of attempts failed${usual === null ? "" : `, otherwise ${percent(usual)}`}`,
    };
  }
  const factor = (during / Number(usual)).toLocaleString("en", { maximumSignificantDigits: 2 });
  return {
    tone: isOngoing ? "on-hold" : "canceled",
    icon: icon("slower"),
    headline: `${factor}× slower ${period}`,
    evidence: `Median run time ${duration(during)}, otherwise ${duration(Number(usual))}`,
  };
}

/** @param {NameRow} row */
function attemptsOf({ series: { summary } }) {
  return summary.succeeded + summary.failed_attempts;
}

/**
 * @param {NameRow} row
 * @param {Interval[]} intervals
 * @param {{ isSelected: boolean, url: string | null }} link The other jobs have no name to select.
 */
function nameRow(row, intervals, { isSelected, url }) {
  const { name, summary } = row.series;
  const failed = summary.failed_attempts;
  const badges = row.regressions.map((regression) => {
    const description = describeRegression(regression, intervals);
    return h(`span.badge.${description.tone}`, { title: description.evidence }, description.icon, description.headline);
  });
  /** @param {MouseEvent & { target: Element }} event */
  const onclick = (event) => {
    if (url && !event.target.closest("a") && !String(getSelection())) location.hash = url;
  };
  /** @type {(column: string, ...content: Content[]) => HTMLElement} */
  const cell = (column, ...content) => h(`td.by-${column}`, { "data-label": COLUMNS[column].title }, content);
  const label = url
    ? h("a.truncate", { href: url, title: name, "aria-current": isSelected ? "true" : null }, name)
    : h("span.dim", { title: "Jobs without a name, and names beyond the limit" }, "Other jobs");
  return h(
    isSelected ? "tr.selected" : "tr",
    { "data-key": JSON.stringify(name), onclick },
    cell("trend", h("div", {}, label, badges)),
    h("td.attempts-trend", {}, attemptsSparkline(row.series)),
    cell("succeeded", digits(summary.succeeded)),
    cell(
      "failed",
      failed > 0
        ? [h("span.error-text", {}, digits(failed)), h("small", {}, ` ${percent(failed / attemptsOf(row))}`)]
        : h("span.dim", {}, "0"),
    ),
    h("td.run-trend", {}, runTimeSparkline(row.series)),
    cell("run", optionalDuration(summary.run_ms.p50)),
    cell("slowest", optionalDuration(summary.run_ms.p95)),
    cell("wait", optionalDuration(summary.wait_ms.p95)),
  );
}

/** @param {ActivitySeries} series */
function attemptsSparkline(series) {
  const maximum = Math.max(1, ...series.succeeded.map((_, index) => attemptsAt(series, index)));
  const failed = series.failed_attempts.map((value) => value && Math.max(MIN_FAILURE_HEIGHT, (100 * value) / maximum));
  const succeeded = series.succeeded.map((value, index) => Math.min(100 - failed[index], (100 * value) / maximum));
  return canvas("sparkline", failed.length, columns("succeeded", succeeded), columns("failed", failed, succeeded));
}

/**
 * The scale starts at zero, so that a steady run time looks steady. A step without attempts repeats the last value,
 * because gaps are unreadable at this size.
 * @param {ActivitySeries} series
 */
function runTimeSparkline({ run_ms: { p50 } }) {
  const maximum = Math.max(1, ...p50.map(Number));
  const filled = [...p50];
  for (let index = 1; index < filled.length; index += 1) filled[index] ??= filled[index - 1];
  const shape = line("running p50", filled, (value) => (100 * value) / maximum);
  return canvas("sparkline", p50.length, shape);
}
