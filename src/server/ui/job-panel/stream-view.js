// The section of the job panel that shows the values that a job has emitted.
//
// Consecutive strings form one text, as the tokens of a language model do. Any other value is a line of JSON.

import { ask, jsonText } from "../shared/api.js";
import { h } from "../shared/dom.js";
import { isText } from "../shared/json-view.js";
import { followEnd } from "./output-view.js";

/** A panel can stay open on an endless job. Beyond this many events, the view drops the older half. */
const MAX_EVENTS = 200_000;
const PAGE_EVENTS = 1000;

export class StreamView {
  /** @type {StreamEvent[]} */
  #events = [];
  #after = 0;
  #joinsText = true;
  #truncated = h("p.dim", { hidden: true }, "Showing only the end of the stream.");
  #screen = h("div.stream-text", { tabindex: "0", role: "group", "aria-label": "Stream" });
  #id;

  /** @param {number} id */
  constructor(id) {
    this.#id = id;
    const onchange = () => {
      this.#joinsText = !this.#joinsText;
      this.#draw(0);
    };
    const toggle = h("label.dim", {}, h("input", { type: "checkbox", onchange }), "One value per line");
    const header = h("header", {}, h("h3", {}, "Stream"), toggle);
    this.node = h("section.value-stream", { hidden: true }, header, this.#truncated, this.#screen);
  }

  /** Appends the events that are new. */
  async refresh() {
    for (;;) {
      /** @type {StreamPage} */
      const page = await ask(`/v1/jobs/${this.#id}/stream?after=${this.#after}&limit=${PAGE_EVENTS}`);
      // An overlapping refresh may have appended some of the events.
      this.#append(page.events.filter(({ id }) => id > this.#after));
      this.#after = Math.max(this.#after, page.next);
      if (page.events.length < PAGE_EVENTS) return;
    }
  }

  /** @param {StreamEvent[]} events */
  #append(events) {
    if (events.length === 0) return;
    this.node.hidden = false;
    let firstNew = this.#events.length;
    this.#events.push(...events);

    if (this.#events.length > MAX_EVENTS) {
      this.#events = this.#events.slice(-MAX_EVENTS / 2);
      this.#truncated.hidden = false;
      firstNew = 0;
    }
    this.#draw(firstNew);
  }

  /**
   * Leaves the earlier events untouched, which preserves the text selection.
   * @param {number} first
   */
  #draw(first) {
    followEnd(this.#screen, () => {
      if (first === 0) this.#screen.replaceChildren();
      for (let position = first; position < this.#events.length; position += 1) {
        this.#drawEvent(this.#events[position], this.#events[position - 1]);
      }
      this.#screen.normalize();
    });
  }

  /**
   * @param {StreamEvent} event
   * @param {StreamEvent | undefined} previous
   */
  #drawEvent({ type, step, value = null }, previous) {
    const screen = this.#screen;
    if (type === "retry") screen.append(h("p.marker.warning-text", {}, "The job ran again, so values can repeat"));
    if (type === "gap") screen.append(h("p.marker.warning-text", {}, "The log has dropped some values"));
    if (type !== "value") return;

    if (step !== previous?.step) screen.append(h("p.marker", {}, step ? `Step ${step}` : "Outside steps"));

    const isJoined = this.#joinsText && isText(value);
    const block = isJoined ? "p.text" : "code";
    if (!screen.lastElementChild?.matches(block)) screen.append(h(block));
    screen.lastElementChild?.append(isJoined ? value : `${jsonText(value, 0)}\n`);
  }
}
