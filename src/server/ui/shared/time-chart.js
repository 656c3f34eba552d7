// A chart over time. The pointer or the arrow keys select an interval, and a click or Enter opens its jobs.

import { band, canvas, countScale, durationScale, line } from "./chart-shapes.js";
import { clock, date, digits, duration, h } from "./dom.js";
import { sum } from "./job-state.js";
import { render, styled } from "./render.js";

const MAX_TIME_LABELS = 8;
const DAY_MS = 86_400_000;

/** @typedef {{ from: number, to: number, hasData: boolean }} Interval */

/**
 * @typedef {object} ChartData
 * @property {"counts" | "durations"} kind Counts are stacked bars. Durations are lines, from the lowest to the highest.
 * @property {Interval[]} intervals
 * @property {{ label: string, tone: string, values: (number | null)[] }[]} series `tone` has the CSS classes for the color.
 * @property {(interval: Interval) => string} hrefOf
 * @property {string[]} [notes] An additional line for the tooltip of each interval.
 * @property {{ first: number, last: number }} [highlight] The indexes of the intervals to emphasize.
 * @property {number} [maxTimeLabels]
 */

export class TimeChart {
  /** @type {ChartData | null} */
  #data = null;
  /** @type {number | null} The start of the selected interval, which stays the same when the chart advances. */
  #selectedTime = null;
  /** @type {number | null} The start of the interval that is selected in a related chart. */
  #markedTime = null;
  #onSelect;

  /**
   * @param {string} title
   * @param {(time: number | null) => void} [onSelect]
   */
  constructor(title, onSelect) {
    const label = `${title} chart. Use the arrow keys to select an interval, and Enter to show its jobs.`;
    this.node = h("div.chart", { tabindex: "0", role: "group", "aria-label": label });
    this.#onSelect = onSelect;
    this.node.onpointermove = (event) => this.#select(this.#indexAt(event));
    this.node.onpointerleave = this.node.onblur = () => this.#select(null);
    this.node.onclick = (event) => this.#open(this.#indexAt(event));
    this.node.onkeydown = (event) => {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      const index = this.#selectedIndex();
      if (event.key === "Enter") this.#open(index);
      if (!step) return;
      event.preventDefault();
      this.#select(index < 0 ? Infinity : index + step);
    };
  }

  /** @param {ChartData} data */
  update(data) {
    this.#data = data;
    this.#render();
  }

  /** @param {number | null} time */
  mark(time) {
    this.#markedTime = time;
    this.#render();
  }

  #selectedIndex() {
    return this.#data?.intervals.findIndex((interval) => interval.from === this.#selectedTime) ?? -1;
  }

  /** @param {MouseEvent} event */
  #indexAt(event) {
    const { left, width } = (this.node.querySelector(".bars") ?? this.node).getBoundingClientRect();
    return Math.floor(((event.clientX - left) / width) * (this.#data?.intervals.length ?? 0));
  }

  /** @param {number | null} index */
  #select(index) {
    const intervals = this.#data?.intervals ?? [];
    const time = index === null ? null : intervals[Math.max(0, Math.min(intervals.length - 1, index))]?.from;
    if (time === this.#selectedTime) return;
    this.#selectedTime = time ?? null;
    this.#onSelect?.(this.#selectedTime);
    this.#render();
  }

  /** @param {number} index */
  #open(index) {
    const interval = this.#data?.intervals[index];
    if (this.#data && interval) location.hash = this.#data.hrefOf(interval);
  }

  #render() {
    const data = this.#data;
    if (!data) return;
    const { kind, intervals, series, highlight } = data;
    const selected = this.#selectedIndex();
    const scale =
      kind === "counts"
        ? countScale(Math.max(...intervals.map((_, index) => sum(series.map(({ values }) => values[index] ?? 0)))))
        : durationScale(series.flatMap(({ values }) => values));
    const grid = scale.ticks.map(({ value, label }) =>
      styled(h("div", {}, h("span", {}, label)), { bottom: `${scale.heightOf(value)}%` }),
    );
    const bars = intervals.map(({ from, hasData }, index) => {
      const classes = ["bar", (index === selected || from === this.#markedTime) && "selected", !hasData && "gap"];
      const layers = series.map(({ tone, values }) => {
        const value = kind === "counts" && values[index];
        return value ? styled(h("span", { class: tone }), { height: `${scale.heightOf(value)}%` }) : null;
      });
      return h("div", { class: classes.filter(Boolean).join(" ") }, layers);
    });
    render(
      this.node,
      h("div.grid", { "aria-hidden": "true" }, grid),
      h("div.highlights", {}, highlight && highlightBox(highlight, intervals.length)),
      h("div.bars", {}, bars),
      kind === "durations" && durationLines(data, scale),
      h("div.time-labels", { "aria-hidden": "true" }, timeLabels(data)),
      h("div.readout", { role: "status" }, selected >= 0 && tooltip(data, selected)),
    );
  }
}

/**
 * @param {NonNullable<ChartData["highlight"]>} highlight
 * @param {number} steps
 */
function highlightBox({ first, last }, steps) {
  return styled(h("div"), { left: `${(100 * first) / steps}%`, width: `${(100 * (last - first + 1)) / steps}%` });
}

/**
 * @param {ChartData} data
 * @param {import("./chart-shapes.js").Scale} scale
 */
function durationLines({ intervals, series }, { heightOf }) {
  const bands = series.slice(1).map(({ tone, values }, index) => band(tone, series[index].values, values, heightOf));
  const lines = series.map(({ tone, values }) => line(tone, values, heightOf));
  return canvas("lines", intervals.length, ...bands, ...lines.reverse());
}

/**
 * Labels round times. Intervals shorter than a minute get a label only on a full minute.
 * @param {ChartData} data
 */
function timeLabels({ intervals, maxTimeLabels = MAX_TIME_LABELS }) {
  const [{ from, to }] = intervals;
  const totalMs = (to - from) * intervals.length;
  const spacings = [1, 2, 5, 10, 15, 30, 60, 120, 240, 360, 1440, 2880, 10_080, 43_200].map(
    (minutes) => minutes * 60_000,
  );
  const spacing = spacings.find((ms) => totalMs / ms <= maxTimeLabels) ?? 90 * DAY_MS;
  const zoneOffset = new Date(from).getTimezoneOffset() * 60_000;
  const labels = [];
  for (
    let at = Math.ceil((from - zoneOffset) / spacing) * spacing + zoneOffset;
    at < from + 0.97 * totalMs;
    at += spacing
  ) {
    const text =
      spacing < DAY_MS ? clock(at) : new Date(at).toLocaleDateString("en-US", { month: "short", day: "numeric" });
    labels.push(styled(h("span", {}, text), { left: `${(100 * (at - from)) / totalMs}%` }));
  }
  return labels;
}

/**
 * @param {ChartData} data
 * @param {number} index
 */
function tooltip({ kind, intervals, series, notes }, index) {
  const interval = intervals[index];
  const seconds =
    interval.to - interval.from < 60_000 ? `:${String(new Date(interval.from).getSeconds()).padStart(2, "0")}` : "";
  const format = kind === "counts" ? digits : duration;
  const values = series.map(({ label, tone, values: { [index]: value } }) =>
    h("span", { class: tone }, h("b", {}, value === null ? "–" : format(value)), ` ${label} `),
  );
  const box = h(
    "div.tooltip",
    {},
    h("b", {}, `${date(interval.from)}${seconds} `),
    interval.hasData ? [h("div.legend", {}, values), h("span.dim", {}, notes?.[index])] : h("p.dim", {}, "No data"),
  );
  const isLeftHalf = index < intervals.length / 2;
  return styled(box, {
    [isLeftHalf ? "left" : "right"]:
      `${(100 * (isLeftHalf ? index + 1 : intervals.length - index)) / intervals.length}%`,
  });
}
