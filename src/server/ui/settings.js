// What the views of settings share: buttons, searches by name, and times as people write them.

import { ask } from "./api.js";
import { digits, h, put, refreshSoon } from "./dom.js";
import { health } from "./health.js";

/** Of a longer list the first so many are shown; the rest is found by its name. */
const SHOWN = 200;

/** Does something, then shows what came of it. */
export const change = (path, method, body) => async () => {
  const answer = await ask(path, method, typeof body === "function" ? body() : body);
  await health();
  refreshSoon();
  return answer;
};
/** The same without a message, for buttons. */
export const silently = run => async () => void await run();
export const section = (title, ...children) => h("section", {}, h("h2", {}, title), children);

/** A field that narrows a list by name. */
export function search(label, draw) {
  const input = h("input", { type: "search", placeholder: label, "aria-label": label, oninput: draw }), rest = h("span.dim");
  return { node: h("div.tools", {}, input, rest), input, of(items, name) {
    const found = items.filter(item => name(item).toLowerCase().includes(input.value.trim().toLowerCase()));
    put(rest, found.length > SHOWN ? `the first ${SHOWN} of ${digits(found.length)}` : "");
    return found.slice(0, SHOWN);
  } };
}

/** Two buttons of which one is possible at a time: the other is hidden. */
export function either(first, second) {
  const node = h("span", {}, first, second);
  return { node, show(isFirst) {
    for (const [one, fits] of [[first, isFirst], [second, !isFirst]]) {
      one.querySelector("button").hidden = !fits;
      one.hidden = !fits && one.querySelector(".refusal").hidden;
    }
  } };
}

const UNIT_MS = { d: 86_400_000, h: 3_600_000, min: 60_000, m: 60_000, s: 1000, ms: 1 };
const UNITS = { day: "d", hour: "h", hr: "h", minute: "min", second: "s", sec: "s" };
/** "30 d", "2h" or "5 minutes" in milliseconds; nothing and "never" are null. The node refuses what can't be read. */
export function milliseconds(text) {
  const [, many, typed] = text.match(/^\s*(\d+(?:\.\d+)?)?\s*([a-z]+)\s*$/i) ?? [], name = typed?.toLowerCase(), unit = UNIT_MS[name] ? name : UNITS[name?.replace(/s$/, "")];
  return text.trim() && name !== "never" ? unit ? Math.round(Number(many ?? 1) * UNIT_MS[unit]) : text.trim() : null;
}
/** A time in the largest unit that leaves no rest, so that `milliseconds` reads the same number. */
export function exactly(ms) {
  if (!ms) return "0 s";
  const unit = Object.keys(UNIT_MS).find(unit => ms % UNIT_MS[unit] === 0);
  return `${ms / UNIT_MS[unit]} ${unit}`;
}
