// The recent history of the cluster as lanes on one time axis: terms, each member's role, lag and commits.

import { digits, duration, h } from "../shared/dom.js";
import { styled, svg } from "../shared/render.js";

/** @typedef {import("./cluster-state.js").Snapshot} Snapshot */
/** @typedef {{ from: number, to: number }} Interval Both ends are percentages of the axis. */
/** @typedef {Interval & { snapshot: Snapshot }} Sample */

const MIN_SPAN_MS = 10_000;
/** A hidden tab does not poll, and nothing is known about that time. */
const MAX_GAP_MS = 15_000;
const RATE_WINDOW_MS = 3000;
/** Keeps the few entries of a quiet cluster from filling a lane. */
const MIN_SCALE = 10;

/** @param {Snapshot[]} snapshots At least one, oldest first. */
export function timeline(snapshots) {
  const last = snapshots[snapshots.length - 1];
  const spanMs = Math.max(MIN_SPAN_MS, last.at - snapshots[0].at);
  const position = (/** @type {number} */ at) => 100 - (100 * (last.at - at)) / spanMs;
  const samples = snapshots.map((snapshot, index) => {
    const nextAt = snapshots[index + 1]?.at ?? snapshot.at;
    return { snapshot, from: position(snapshot.at), to: position(Math.min(nextAt, snapshot.at + MAX_GAP_MS)) };
  });
  const lags = snapshots.map(({ members }) => Math.max(0, ...members.map(({ lag }) => lag ?? 0)));
  const rates = snapshots.map((_, index) => commitRate(snapshots, index));
  return h(
    "div.lanes",
    {},
    segmentLane("Term", samples, termSegment),
    last.members.map(({ id }) =>
      segmentLane(`Node ${id}`, samples, ({ members }) => {
        const state = members.find((member) => member.id === id)?.state;
        return state && { kind: state, label: state };
      }),
    ),
    last.members.length > 1 && areaLane("Lag", "lag", samples, lags, " entries"),
    areaLane("Commits", "commits", samples, rates, "/s"),
    h(
      "div.lane-axis",
      { "data-key": "axis", "aria-hidden": "true" },
      [spanMs, spanMs / 2].map((ms) =>
        h("span", {}, `${ms < MIN_SPAN_MS ? `${Math.round(ms / 1000)} s` : duration(ms)} ago`),
      ),
      h("span", {}, "now"),
    ),
  );
}

/**
 * Returns the log entries that were committed per second shortly before a snapshot.
 * @param {Snapshot[]} snapshots
 * @param {number} index
 */
export function commitRate(snapshots, index) {
  const end = snapshots[index];
  let first = index;
  while (first > 0 && snapshots[first - 1].isConnected && end.at - snapshots[first].at < RATE_WINDOW_MS) first -= 1;
  const start = snapshots[first];
  const entries = Math.max(0, end.status.committed - start.status.committed);
  return end.isConnected ? (1000 * entries) / Math.max(1000, end.at - start.at) : 0;
}

/** @param {Snapshot} snapshot */
function termSegment({ isConnected, leader, status }) {
  if (!isConnected) return { kind: "unknown", label: "unknown" };
  return leader === null
    ? { kind: "candidate", label: "no known leader" }
    : { kind: "term", label: `term ${status.term}` };
}

/**
 * @param {string} name
 * @param {Sample[]} samples
 * @param {(snapshot: Snapshot) => { kind: string, label: string } | undefined} describe
 */
function segmentLane(name, samples, describe) {
  /** @type {(Interval & { kind: string, label: string })[]} */
  const segments = [];
  for (const { snapshot, from, to } of samples) {
    const description = describe(snapshot);
    const previous = segments.at(-1);
    if (previous && previous.label === description?.label && previous.to === from) previous.to = to;
    else if (description) segments.push({ ...description, from, to });
  }
  const bars = segments.map(({ kind, label, from, to }) =>
    styled(h(`span.segment.${kind}`, { title: label }, h("span", {}, label)), {
      left: `${from}%`,
      width: `${to - from}%`,
    }),
  );
  return lane(name, segments.map(({ label }) => label).join(", then "), bars);
}

/**
 * @param {string} name
 * @param {string} kind
 * @param {Sample[]} samples
 * @param {number[]} values One for each sample.
 * @param {string} unit
 */
function areaLane(name, kind, samples, values, unit) {
  const peak = Math.round(Math.max(...values));
  const scale = Math.max(MIN_SCALE, peak);
  const points = samples.flatMap(({ from, to }, index) => {
    const y = (98 - (92 * values[index]) / scale).toFixed(1);
    const next = samples[index + 1];
    return next && next.from !== to ? [`${from} ${y}`, `${to} ${y}`, `${to} 98`, `${next.from} 98`] : `${from} ${y}`;
  });
  const line = `M${points.join("L")}`;
  const chart = svg(
    "svg",
    { class: kind, viewBox: "0 0 100 100", preserveAspectRatio: "none" },
    svg("path", { class: "area", d: `${line}V100H${samples[0].from}z` }),
    svg("path", { class: "outline", d: line }),
  );
  const summary = `peak ${digits(peak)}${peak === 1 ? unit.replace("entries", "entry") : unit}`;
  return lane(name, summary, [chart, h("span.peak", {}, summary)]);
}

/**
 * @param {string} name
 * @param {string} summary The lane's content for screen readers.
 * @param {Content} content
 */
function lane(name, summary, content) {
  return h(
    "div.lane",
    { "data-key": name, role: "img", "aria-label": `${name}: ${summary}` },
    h("span.dim", {}, name),
    h("div.track", {}, content),
  );
}
