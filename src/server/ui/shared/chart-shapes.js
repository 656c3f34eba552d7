// The scales and shapes of charts and sparklines. Shapes use one unit per step horizontally, and 100 units vertically.

import { duration } from "./dom.js";
import { svg } from "./render.js";

const GRID_LINES = 4;
const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000];
/** Round durations that are about evenly spaced on a logarithmic scale. */
const DURATION_TICKS = [
  ...[1, 3, 10, 30, 100, 300],
  ...[1, 3, 10, 30].map((amount) => amount * SECOND),
  ...[1, 3, 10, 30].map((amount) => amount * MINUTE),
  ...[1, 3, 8].map((amount) => amount * HOUR),
  ...[1, 3, 10, 30, 100].map((amount) => amount * DAY),
];

/**
 * @typedef {object} Scale
 * @property {{ value: number, label: string }[]} ticks
 * @property {(value: number) => number} heightOf The distance from the bottom, in percent.
 */

/**
 * @param {number} maximum
 * @returns {Scale}
 */
export function countScale(maximum) {
  const needed = Math.max(1, maximum / GRID_LINES);
  const magnitude = 10 ** Math.floor(Math.log10(needed));
  const steps = [1, 1.5, 2, 2.5, 3, 4, 5, 6, 8].map((factor) => factor * magnitude);
  const step = steps.find((size) => Number.isInteger(size) && size >= needed) ?? 10 * magnitude;
  const ticks = Array.from({ length: GRID_LINES + 1 }, (_, index) => ({
    value: index * step,
    label: (index * step).toLocaleString("en", { notation: "compact", maximumFractionDigits: 1 }),
  }));
  return { ticks, heightOf: (value) => (100 * value) / (step * GRID_LINES) };
}

/**
 * The scale is logarithmic, because a high percentile can exceed the median by orders of magnitude.
 * @param {(number | null)[]} values
 * @returns {Scale}
 */
export function durationScale(values) {
  const known = values.filter((value) => value !== null);
  const [minimum, maximum] = known.length > 0 ? [Math.min(...known), Math.max(...known)] : [10, SECOND];
  const lastIndex = DURATION_TICKS.length - 1;
  const above = DURATION_TICKS.findIndex((tick) => tick >= maximum);
  const top = above < 0 ? lastIndex : Math.max(2, above);
  const bottom = Math.max(
    0,
    Math.min(
      top - 2,
      DURATION_TICKS.findLastIndex((tick) => tick <= minimum),
    ),
  );
  const stride = Math.ceil((top - bottom) / (GRID_LINES + 1));
  const ticks = DURATION_TICKS.slice(bottom, top + 1).filter((_, index) => index % stride === 0);
  const [low, high] = [Math.log(DURATION_TICKS[bottom]), Math.log(DURATION_TICKS[top])];
  return {
    ticks: ticks.map((value) => ({ value, label: duration(value).replace(".0 ", " ") })),
    heightOf: (value) => Math.max(0, Math.min(100, (100 * (Math.log(value) - low)) / (high - low))),
  };
}

/**
 * Returns a drawing that stretches to the size of its element.
 * @param {string} className
 * @param {number} steps
 * @param {...Element} shapes
 */
export function canvas(className, steps, ...shapes) {
  const attributes = { viewBox: `0 0 ${steps} 100`, preserveAspectRatio: "none", "aria-hidden": "true" };
  return svg("svg", { class: className, ...attributes }, ...shapes);
}

/**
 * Returns a line that breaks at missing values. An isolated value becomes a dash.
 * @param {string} tone
 * @param {(number | null)[]} values
 * @param {Scale["heightOf"]} heightOf
 */
export function line(tone, values, heightOf) {
  const segments = values.map((value, index) => {
    if (value === null) return "";
    const y = (100 - heightOf(value)).toFixed(1);
    if ((values[index - 1] ?? null) !== null) return `L${index + 0.5} ${y}`;
    return (values[index + 1] ?? null) === null ? `M${index + 0.1} ${y}h0.8` : `M${index + 0.5} ${y}`;
  });
  return svg("path", { class: `curve ${tone}`, d: segments.join("") });
}

/**
 * Returns the area between two lines that have values in the same steps.
 * @param {string} tone
 * @param {(number | null)[]} lower
 * @param {(number | null)[]} upper
 * @param {Scale["heightOf"]} heightOf
 */
export function band(tone, lower, upper, heightOf) {
  const segments = lower.map((_, index) => {
    const corners = [lower[index - 1] ?? null, upper[index - 1] ?? null, upper[index], lower[index]];
    const heights = corners.filter((value) => value !== null).map((value) => (100 - heightOf(value)).toFixed(1));
    if (heights.length < corners.length) return "";
    return `M${index - 0.5} ${heights[0]}V${heights[1]}L${index + 0.5} ${heights[2]}V${heights[3]}z`;
  });
  return svg("path", { class: `band ${tone}`, d: segments.join("") });
}

/**
 * Returns one layer of stacked columns.
 * @param {string} tone
 * @param {number[]} heights In percent.
 * @param {number[]} [bases] The heights of the layer below.
 */
export function columns(tone, heights, bases = []) {
  const segments = heights.map((height, index) =>
    height > 0 ? `M${index} ${(100 - (bases[index] ?? 0)).toFixed(1)}h1v-${height.toFixed(1)}h-1z` : "",
  );
  return svg("path", { class: `columns ${tone}`, d: segments.join("") });
}
