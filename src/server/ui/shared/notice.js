// The line that says what was just done, with a way to look at it and a way back. It covers nothing that is being read, and goes by itself.

import { h, refreshSoon } from "./dom.js";

const SHOWN_MS = 15_000;
const place = document.getElementById("notice");
let hiding = 0;

/** `undo` takes the action back, and may return what could not be undone. */
export function done(text, { href, undo, undoLabel = "Undo" } = {}) {
  const back = undo && h("button.quiet", { type: "button", onclick: async () => {
    back.disabled = true;
    try {
      done(await undo() ?? "Undone.");
    } catch (error) {
      done(`Cannot undo: ${error.message}`);
    }
    refreshSoon();
  } }, undoLabel);
  place.replaceChildren(h("span", {}, text), ...[href && h("a", { href }, "Show"), back].filter(Boolean),
    h("button.quiet", { type: "button", "aria-label": "Close", onclick: hide }, "×"));
  place.hidden = false;
  later();
}

const hide = () => { place.hidden = true; };
function later() {
  clearTimeout(hiding);
  hiding = setTimeout(() => place.matches(":hover, :focus-within") ? later() : hide(), SHOWN_MS);
}
