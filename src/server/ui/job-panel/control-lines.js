// Removes the `::raftq` lines with which a command reports progress and log messages. The UI shows those elsewhere.

const PREFIX = "::raftq ";

/** As on the server, a carriage return also delimits a line, and an unrecognized line is regular output. */
const CONTROL_LINE = /(?<![^\r\n])::raftq (?:log\b|progress\s+[\d.]+)[^\r\n]*(?:\r?\n|\r|$)/g;

/** @param {string} output */
export function withoutControlLines(output) {
  return output.replace(CONTROL_LINE, "");
}

/** Filters a stream whose chunks can end in the middle of a line. */
export class ControlLineFilter {
  #pending = "";
  #isAtLineStart = true;

  /**
   * Returns the text that is known not to belong to a control line.
   * @param {string} chunk
   */
  push(chunk) {
    const continuation = this.#isAtLineStart ? "" : (/^[^\r\n]*/.exec(chunk)?.[0] ?? "");
    const text = this.#pending + chunk.slice(continuation.length);
    if (!text) return continuation;
    // A final carriage return can be the first half of CRLF, so it does not complete the line yet.
    const body = text.replace(/\r$/, "");
    const lastLine = text.slice(Math.max(body.lastIndexOf("\n"), body.lastIndexOf("\r")) + 1);
    const mayBeControlLine = lastLine.startsWith(PREFIX) || PREFIX.startsWith(lastLine);
    this.#pending = mayBeControlLine ? lastLine : "";
    this.#isAtLineStart = mayBeControlLine || text.endsWith("\r");
    return continuation + withoutControlLines(text.slice(0, text.length - this.#pending.length));
  }

  /** Returns the remaining text at the end of the stream. */
  flush() {
    const rest = withoutControlLines(this.#pending);
    this.#pending = "";
    return rest;
  }
}
