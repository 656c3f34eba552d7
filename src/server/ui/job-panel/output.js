// All that a command has written to one of its streams: how much it is, a search through it, a download, and a tab for it. Or the file that has it.

import { urlOf } from "../shared/api.js";
import { withoutControlLines } from "./control-lines.js";
import { count, digits, h, put } from "../shared/dom.js";
import { toPlainText } from "./terminal.js";

/** What is shorter stands on the page anyway: after a success the record keeps so many bytes. */
const SHORT = 4096;
/** So many lines are shown at most. */
const MATCHES = 500;

const size = bytes => bytes < 1e6 ? `${digits(Math.ceil(bytes / 1e3))} kB` : `${digits(Math.ceil(bytes / 1e6))} MB`;

const string = value => typeof value === "string" ? value : "";
/** The files that get a command's output instead, as one finds them on the machine that runs it. `raftq show` names them in the same way. */
export function files({ args }, id) {
  const directory = string(args?.cwd ?? args?.env?.RAFTQ_SUBMIT_DIR), base = directory.startsWith("/") ? `${directory.replace(/\/+$/, "")}/` : "";
  const named = [["Standard output", string(args?.stdout_file)], ["Standard error", string(args?.stderr_file)]].filter(([, file]) => file);
  return named.map(([what, file]) => `${what} goes to ${file.startsWith("/") ? "" : base}${file.replace(/%[j%]/g, mark => mark === "%j" ? id : "%")}`);
}

/** `update(attempt, bytes)` says which attempt is shown, and how much it has written so far. */
export function written(id, name) {
  const download = h("a", { download: `job-${id}-${name}.txt` }, "Download"), open = h("a", { target: "_blank", rel: "noopener" }, "Open"), label = h("span"), said = h("span.dim", { role: "status" });
  const wanted = h("input", { type: "search", "aria-label": `Find in all of ${name}`, placeholder: "Find a line" });
  const found = h("pre", { tabindex: "0", hidden: true, role: "group", "aria-label": "Lines found" });
  let searching = null;

  async function search(event) {
    event.preventDefault();
    searching?.abort();
    searching = new AbortController();
    const { signal } = searching, text = wanted.value.toLowerCase(), lines = [];
    found.hidden = !text;
    put(found, "");
    put(said, text ? "Searching…" : "");
    if (!text) return;
    try {
      const answer = await fetch(download.href, { signal });
      if (!answer.ok) throw new Error(`the node answered with status ${answer.status}`);
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let number = 0, rest = "", done = false; !done && lines.length < MATCHES;) {
        const piece = await reader.read();
        done = piece.done;
        const read = (rest + (piece.value ?? "")).split("\n");
        rest = done ? "" : read.pop();
        for (const raw of read) {
          const line = toPlainText(name === "stdout" ? withoutControlLines(raw) : raw);
          number += 1;
          if (lines.length < MATCHES && line.toLowerCase().includes(text)) lines.push(`${number}: ${line}`);
        }
      }
      searching.abort();
      put(found, lines.join("\n"));
      put(said, lines.length < MATCHES ? count(lines.length, "line") : `the first ${MATCHES} lines`);
    } catch (error) {
      // A new search has ended this one.
      if (!signal.aborted) put(said, error.message);
    }
  }

  const node = h("div", { hidden: true }, h("form.written", { onsubmit: search }, label, download, open, h("span", {}, wanted, " ", h("button", {}, "Find")), said), found);
  return { node, update({ op, attempt, lease }, bytes) {
    const which = lease ? `lease=${lease}` : `op=${op}&attempt=${attempt}`;
    node.hidden = !(bytes > SHORT);
    put(label, `${size(bytes ?? 0)} in total`);
    for (const link of [download, open]) link.setAttribute("href", urlOf(`/v1/jobs/${id}/output/${name}?${which}&partial=true`));
  } };
}
