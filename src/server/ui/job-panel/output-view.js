// Displays an output stream while it grows.

import { ControlLineFilter, withoutControlLines } from "./control-lines.js";
import { digits, h } from "../shared/dom.js";
import { Terminal } from "./terminal.js";
import { styledText } from "./text-style.js";

const MAX_LINES = 20_000;
/** The view follows new output while it is scrolled to within this many pixels of the end. */
const FOLLOW_DISTANCE = 20;

const encoder = new TextEncoder();

export class OutputView {
  #screen;
  #truncated = h("p.dim", { hidden: true }, `Showing the last ${digits(MAX_LINES)} lines.`);
  #terminal = new Terminal();
  /** @type {ControlLineFilter | null} */
  #filter;
  /** @type {{ attempt: string, bytes: number, tail: string }} */
  #shown = { attempt: "", bytes: 0, tail: "" };

  /**
   * @param {string} label
   * @param {{ hidesControlLines?: boolean }} [options] raftq interprets control lines only on standard output.
   */
  constructor(label, { hidesControlLines = false } = {}) {
    this.#filter = hidesControlLines ? new ControlLineFilter() : null;
    this.#screen = h("pre.terminal", { tabindex: "0", role: "group", "aria-label": label });
    this.node = h("section", { hidden: true }, h("h3", {}, label), this.#truncated, this.#screen);
  }

  /**
   * Adds the part of `tail` that is new. The server returns only the end of a stream, so the view retains the rest.
   * @param {string} attempt Identifies the attempt. Another attempt clears the view.
   * @param {string} tail
   * @param {number | undefined} totalBytes The length of the whole stream, if known.
   */
  update(attempt, tail, totalBytes) {
    const shown = this.#shown;
    if (attempt === shown.attempt && tail === shown.tail && (totalBytes ?? 0) === shown.bytes) return;
    this.#shown = { attempt, bytes: totalBytes ?? 0, tail };
    if (attempt !== shown.attempt || totalBytes === undefined || totalBytes < shown.bytes) {
      this.#terminal = new Terminal();
      this.#filter &&= new ControlLineFilter();
      this.#truncated.hidden = true;
      this.append(tail);
      return;
    }
    const { text, missingBytes } = lastBytes(tail, totalBytes - shown.bytes);
    this.append(
      missingBytes > 0 ? `\n… ${digits(missingBytes)} bytes skipped; download the full output …\n${text}` : text,
    );
  }

  /** @param {string} text */
  append(text) {
    followEnd(this.#screen, () => this.#write(this.#filter?.push(text) ?? text));
  }

  /** Shows any text that was held back because it could have been the start of a control line. */
  finish() {
    const rest = this.#filter?.flush();
    if (rest) followEnd(this.#screen, () => this.#write(rest));
  }

  /**
   * Redraws only the lines that changed, which preserves the text selection and the scroll position.
   * @param {string} text
   */
  #write(text) {
    const screen = this.#screen;
    const terminal = this.#terminal;
    terminal.write(text);
    const removed = terminal.truncate(MAX_LINES);
    if (removed > 0) this.#truncated.hidden = false;
    const elements = [...screen.children];
    for (const element of [...elements.slice(0, removed), ...elements.slice(removed + terminal.firstChangedLine)])
      element.remove();
    for (const line of terminal.lines.slice(terminal.firstChangedLine)) {
      screen.append(lineElement(line));
    }
    terminal.firstChangedLine = terminal.lines.length - 1;
    this.node.hidden = !screen.textContent?.trim();
  }
}

/**
 * Changes an element's content, and scrolls to the new end unless the user has scrolled up.
 * @param {HTMLElement} screen
 * @param {() => void} change
 */
export function followEnd(screen, change) {
  const isFollowing = screen.scrollTop + screen.clientHeight >= screen.scrollHeight - FOLLOW_DISTANCE;
  change();
  if (isFollowing) screen.scrollTop = screen.scrollHeight;
}

/**
 * Returns a block that displays complete output.
 * @param {string} output
 */
export function outputBlock(output) {
  const terminal = new Terminal();
  terminal.write(withoutControlLines(output));
  return h("pre.terminal", { tabindex: "0" }, terminal.lines.map(lineElement));
}

/**
 * @param {import("./terminal.js").Run[]} line
 */
function lineElement(line) {
  return h(
    line.length > 0 ? "span" : "span.blank",
    {},
    line.map((run) => styledText(run.text, run.style)),
    "\n",
  );
}

/**
 * Returns the end of a text by its length in UTF-8. The server replaces each invalid byte with one U+FFFD.
 * @param {string} text
 * @param {number} bytes
 */
function lastBytes(text, bytes) {
  const characters = [...text];
  let start = characters.length;
  let missingBytes = bytes;
  while (start > 0 && missingBytes > 0) {
    start -= 1;
    missingBytes -= characters[start] === "\ufffd" ? 1 : encoder.encode(characters[start]).length;
  }
  const end = characters.slice(start).join("");
  // A replacement character can also stand for several bytes, which would look like a gap.
  return { text: end, missingBytes: end.includes("\ufffd") ? 0 : missingBytes };
}
