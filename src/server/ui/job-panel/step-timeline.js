// Places a workflow's steps on one time axis.
//
// A bar spans the times that the cluster has stored, and reaches the present only while its step is open. A step that
// was interrupted has no stored end, so it gets no bar.

import { now } from "../shared/api.js";
import { date, duration, h } from "../shared/dom.js";
import { styled } from "../shared/render.js";

/** @typedef {{ start: number, end: number, isOpen: boolean }} Interval */

export class StepTimeline {
  #now = now();
  #start;
  #end;

  /** @param {(Step | RunningStep)[]} steps */
  constructor(steps) {
    const intervals = steps.flatMap((step) => this.#intervalOf(step) ?? []);
    this.#start = Math.min(...intervals.map(({ start }) => start));
    this.#end = Math.max(...intervals.map(({ end }) => end));
  }

  /** Returns the labels of both ends of the axis, unless no step has a bar. */
  axis() {
    if (this.#end < this.#start) return null;
    const labels = [timestamp(this.#start), h("span", {}, `+${duration(this.#end - this.#start)}`)];
    return h("div.step-axis.dim", {}, h("div", {}, labels));
  }

  /**
   * Returns a step's bar and its duration.
   * @param {Step | RunningStep} step
   * @param {string} tone The class that colors the bar.
   */
  cells(step, tone) {
    const interval = this.#intervalOf(step);
    if (!interval) return null;

    const { start, end, isOpen } = interval;
    const totalMs = Math.max(1, this.#end - this.#start);
    const isIdle = "type" in step && ["sleep", "signal"].includes(step.type);
    const bar = styled(h(`span.${tone}${isIdle ? ".idle" : ""}`), {
      "--start": `${(100 * (start - this.#start)) / totalMs}%`,
      "--length": `${(100 * (end - start)) / totalMs}%`,
    });

    const label = isOpen ? `Since ${timeText(start)}` : `From ${timeText(start)} to ${timeText(end)}`;
    return [
      h("span.step-track", { role: "img", "aria-label": label, title: label }, bar),
      h("span.step-duration.dim", {}, duration(end - start)),
    ];
  }

  /**
   * @param {Step | RunningStep} step
   * @returns {Interval | null}
   */
  #intervalOf(step) {
    const isOpen = step.status === "waiting" || step.status === "running";
    const storedEnd = "ended_at" in step ? step.ended_at : null;
    const end = isOpen ? this.#now : storedEnd;
    // The browser's clock, or that of a new leader, can be behind the clock that recorded the start.
    return end === null ? null : { start: step.started_at, end: Math.max(step.started_at, end), isOpen };
  }
}

/**
 * Returns a time such as "yesterday 06:10:42".
 * @param {number} at
 */
export function timestamp(at) {
  return h("time", { datetime: new Date(at).toISOString() }, timeText(at));
}

/** @param {number} at */
function timeText(at) {
  return `${date(at)}:${String(new Date(at).getSeconds()).padStart(2, "0")}`;
}
