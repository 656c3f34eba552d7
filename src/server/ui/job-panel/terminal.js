// Interprets command output as a terminal would: colors, carriage returns, and the cursor movements of progress bars.
//
// The screen has no fixed size. Sequences that address an absolute row or clear the whole screen are ignored, because
// they would erase output that the user came to read.

/* eslint-disable no-control-regex -- Matching control characters is the purpose of this module. */

import { applySgr, DEFAULT_STYLE } from "./text-style.js";

const TOKEN = new RegExp(
  [
    /(?<text>[^\x00-\x08\x0a-\x1f\x7f]+)/,
    /\x1b\[(?<parameters>[0-?]*)[ -/]*(?<command>[@-~])/,
    // A control string, such as a window title or a hyperlink. A newline ends a string that has no terminator.
    /\x1b[\]PX^_][^\x07\x1b\n]*(?:\x07|\x1b\\)?/,
    /\x1b[ -/]*[0-~]/,
    /[^]/,
  ]
    .map((pattern) => pattern.source)
    .join("|"),
  "g",
);

/** The start of a sequence whose remainder can arrive in the next chunk. */
const INCOMPLETE_SEQUENCE = /\x1b(?:\[[0-?]*[ -/]*|[\]PX^_][^\x07\x1b\n]*\x1b?|[ -/]*)$/;
const CONTROL_CHARACTER = /[\x00-\x08\x0b-\x1f\x7f]/;

/** Bounds the padding that a cursor movement can create. */
const MAX_COLUMN = 1000;

/** @typedef {{ text: string, style: import("./text-style.js").TextStyle }} Run */

export class Terminal {
  /** @type {Run[][]} */
  lines = [[]];
  /** The first line that changed since the caller last reset this field. */
  firstChangedLine = 0;
  #row = 0;
  #column = 0;
  #style = DEFAULT_STYLE;
  #pending = "";

  /** @param {string} chunk */
  write(chunk) {
    const input = this.#pending + chunk;
    this.#pending = INCOMPLETE_SEQUENCE.exec(input)?.[0] ?? "";
    for (const match of input.slice(0, input.length - this.#pending.length).matchAll(TOKEN)) {
      const { text, parameters, command } = match.groups ?? {};
      this.firstChangedLine = Math.min(this.firstChangedLine, this.#row);
      if (text) this.#print(text);
      else if (command) this.#execute(command, parameters);
      else if (match[0] === "\n") this.#newline();
      else if (match[0] === "\r") this.#column = 0;
      else if (match[0] === "\b") this.#column = Math.max(0, this.#column - 1);
    }
  }

  /**
   * Discards the oldest lines and returns their number.
   * @param {number} maxLines
   */
  truncate(maxLines) {
    const removed = this.lines.splice(0, Math.max(0, this.lines.length - maxLines)).length;
    this.#row = Math.max(0, this.#row - removed);
    this.firstChangedLine = Math.max(0, this.firstChangedLine - removed);
    return removed;
  }

  #newline() {
    this.#row += 1;
    this.#column = 0;
    this.lines[this.#row] ??= [];
  }

  /** @param {string} text */
  #print(text) {
    const line = this.lines[this.#row];
    const length = line.reduce((total, run) => total + run.text.length, 0);
    const run = { text, style: this.#style };
    if (this.#column > length) line.push({ text: " ".repeat(this.#column - length), style: DEFAULT_STYLE });
    if (this.#column >= length) line.push(run);
    else this.lines[this.#row] = [...slice(line, 0, this.#column), run, ...slice(line, this.#column + text.length)];
    this.#column += text.length;
  }

  /**
   * @param {string} command The final character of a control sequence.
   * @param {string} parameters
   */
  #execute(command, parameters) {
    // Private sequences, such as the one that hides the cursor, do not affect the text.
    if (/^[<=>?]/.test(parameters)) return;
    const argument = Number.parseInt(parameters) || 0;
    const distance = Math.max(1, argument);
    if (command === "m") this.#style = applySgr(this.#style, parameters);
    if (command === "A" || command === "F") this.#row = Math.max(0, this.#row - distance);
    if (command === "B" || command === "E") this.#row = Math.min(this.lines.length - 1, this.#row + distance);
    if (command === "E" || command === "F") this.#column = 0;
    if (command === "C") this.#column = Math.max(this.#column, Math.min(MAX_COLUMN, this.#column + distance));
    if (command === "D") this.#column = Math.max(0, this.#column - distance);
    if (command === "G") this.#column = Math.min(MAX_COLUMN, distance - 1);
    if (command === "K") this.#eraseInLine(argument);
    if (command === "J" && argument === 0) {
      this.#eraseInLine(0);
      this.lines.length = this.#row + 1;
    }
  }

  /** @param {number} mode 0 erases to the end of the line, 1 erases to the start, and 2 erases the whole line. */
  #eraseInLine(mode) {
    const line = this.lines[this.#row];
    const blank = { text: " ".repeat(this.#column + 1), style: DEFAULT_STYLE };
    if (mode === 0) this.lines[this.#row] = slice(line, 0, this.#column);
    if (mode === 1) this.lines[this.#row] = [blank, ...slice(line, this.#column + 1)];
    if (mode === 2) this.lines[this.#row] = [];
  }
}

/** @param {Run[]} line */
export function textOf(line) {
  return line.map((run) => run.text).join("");
}

/**
 * Returns the text that remains visible on a terminal.
 * @param {string} output
 */
export function toPlainText(output) {
  if (!CONTROL_CHARACTER.test(output)) return output;
  const terminal = new Terminal();
  terminal.write(output);
  return terminal.lines.map(textOf).join("\n");
}

/**
 * Returns the runs between two columns.
 * @param {Run[]} line
 * @param {number} start
 */
function slice(line, start, end = Infinity) {
  let offset = 0;
  return line.flatMap(({ text, style }) => {
    const part = text.slice(Math.max(0, start - offset), Math.max(0, end - offset));
    offset += text.length;
    return part ? [{ text: part, style }] : [];
  });
}
