// A stacked bar chart over time. The pointer or the arrow keys select an interval, and a click or Enter opens its jobs.

import { clock, date, digits, h } from "./dom.js";
import { sum } from "./job-status.js";
import { render, styled } from "./render.js";

const GRID_LINES = 4;
const TIME_LABELS = 8;
const DAY_MS = 86_400_000;

/** @typedef {import("./throughput-data.js").Bucket} Bucket */

/**
 * @typedef {object} ChartData
 * @property {Bucket[]} buckets
 * @property {{ label: string, tone: string, values: number[] }[]} series `tone` is the CSS class that sets the color.
 * @property {(bucket: Bucket) => string} noteOf An additional line for the tooltip.
 * @property {(bucket: Bucket) => string} hrefOf
 */

export class BarChart {
  node = h("div.chart", {
    tabindex: "0",
    role: "group",
    "aria-label": "Chart. Use the arrow keys to select an interval, and Enter to show its jobs.",
  });
  /** @type {ChartData | null} */
  #data = null;
  /** @type {number | null} The start of the selected interval, which stays the same when the chart advances. */
  #selectedTime = null;

  constructor() {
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

  #selectedIndex() {
    return this.#data?.buckets.findIndex((bucket) => bucket.from === this.#selectedTime) ?? -1;
  }

  /** @param {MouseEvent} event */
  #indexAt(event) {
    const { left, width } = (this.node.querySelector(".bars") ?? this.node).getBoundingClientRect();
    return Math.floor(((event.clientX - left) / width) * (this.#data?.buckets.length ?? 0));
  }

  /** @param {number | null} index */
  #select(index) {
    const buckets = this.#data?.buckets ?? [];
    const time = index === null ? null : buckets[Math.max(0, Math.min(buckets.length - 1, index))]?.from;
    if (time === this.#selectedTime) return;
    this.#selectedTime = time ?? null;
    this.#render();
  }

  /** @param {number} index */
  #open(index) {
    const bucket = this.#data?.buckets[index];
    if (this.#data && bucket) location.hash = this.#data.hrefOf(bucket);
  }

  #render() {
    const data = this.#data;
    if (!data) return;
    const { buckets, series } = data;
    const selected = this.#selectedIndex();
    const step = gridStep(Math.max(...buckets.map((_, index) => sum(series.map(({ values }) => values[index])))));
    const grid = Array.from({ length: GRID_LINES + 1 }, (_, line) =>
      h("div", {}, h("span", {}, compact((GRID_LINES - line) * step))),
    );
    const bars = buckets.map((bucket, index) =>
      h(
        "div",
        { class: `bar${index === selected ? " selected" : ""}${bucket.hasData ? "" : " gap"}` },
        series.map(
          ({ tone, values }) =>
            values[index] > 0 &&
            styled(h(`span.${tone}`), { height: `${(100 * values[index]) / (step * GRID_LINES)}%` }),
        ),
      ),
    );
    render(
      this.node,
      h("div.grid", { "aria-hidden": "true" }, grid),
      h("div.bars", {}, bars),
      h("div.time-axis", { "aria-hidden": "true" }, timeLabels(buckets)),
      h("div.readout", { role: "status" }, selected >= 0 && tooltip(data, selected)),
    );
  }
}

/**
 * Returns a round distance between grid lines.
 * @param {number} maximum
 */
function gridStep(maximum) {
  const needed = Math.max(1, maximum / GRID_LINES);
  const magnitude = 10 ** Math.floor(Math.log10(needed));
  const steps = [1, 1.5, 2, 2.5, 3, 4, 5, 6, 8].map((factor) => factor * magnitude);
  return steps.find((step) => Number.isInteger(step) && step >= needed) ?? 10 * magnitude;
}

/** @param {number} value */
function compact(value) {
  return value.toLocaleString("en", { notation: "compact", maximumFractionDigits: 1 });
}

/**
 * Labels round times. Intervals shorter than a minute get a label only on a full minute.
 * @param {Bucket[]} buckets
 */
function timeLabels(buckets) {
  const [{ from, to }] = buckets;
  const totalMs = (to - from) * buckets.length;
  const spacings = [1, 2, 5, 10, 15, 30, 60, 120, 240, 360, 1440, 2880, 10_080, 43_200].map(
    (minutes) => minutes * 60_000,
  );
  const spacing = spacings.find((ms) => totalMs / ms <= TIME_LABELS) ?? 90 * DAY_MS;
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
function tooltip({ buckets, series, noteOf }, index) {
  const bucket = buckets[index];
  const seconds =
    bucket.to - bucket.from < 60_000 ? `:${String(new Date(bucket.from).getSeconds()).padStart(2, "0")}` : "";
  const values = series.map(({ label, tone, values: all }) =>
    h(`span.${tone}`, {}, h("b", {}, digits(all[index])), ` ${label} `),
  );
  const box = h(
    "div.tooltip",
    {},
    h("b", {}, `${date(bucket.from)}${seconds} `),
    bucket.hasData ? [h("div.legend", {}, values), h("span.dim", {}, noteOf(bucket))] : h("p.dim", {}, "No data"),
  );
  const isLeftHalf = index < buckets.length / 2;
  return styled(box, {
    [isLeftHalf ? "left" : "right"]: `${(100 * (isLeftHalf ? index + 1 : buckets.length - index)) / buckets.length}%`,
  });
}
