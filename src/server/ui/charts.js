// Small charts of one line each. The pointer or the arrow keys choose a time; a click or Enter leads to its jobs.

import { clock, date, h, put } from "./dom.js";

const WIDTH = 240, HEIGHT = 64;
const STEPS = [1, 2, 5, 10], TIMES = [1, 5, 10, 30, 60, 300, 600, 1800, 3600, 7200, 21_600, 43_200, 86_400].map(seconds => seconds * 1000);

/** The next round number, or round time in milliseconds, at which the chart ends above. */
function roundUp(value, isTime) {
  if (isTime) return TIMES.find(time => time >= value) ?? Math.ceil(value / 86_400_000) * 86_400_000;
  const size = 10 ** Math.floor(Math.log10(Math.max(1, value)));
  return Math.max(1, size * STEPS.find(step => step * size >= value));
}

function shape(tag, attributes = {}, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

/** Longer charts have days below them instead of hours. */
const HOURS_MAX = 26 * 3_600_000;
const day = at => new Date(at).toLocaleDateString("en-GB", { weekday: "short", day: "numeric" });

/** `show(value)` gives the text of a value, and `href(index)` the address of the jobs at that time, or of all if there is no index. */
export function chart(name, kind, show, href, isTime = false) {
  const area = shape("path", { class: "area" }), line = shape("path", { class: "line" }), mark = shape("line", { class: "mark", y1: 0, y2: HEIGHT });
  const grid = [0, HEIGHT / 2].map(y => shape("line", { class: "grid", x1: 0, x2: WIDTH, y1: y, y2: y }));
  const drawing = shape("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" }, ...grid, area, line, mark);
  const value = h("b"), time = h("span.dim"), top = h("span.top"), hours = [0, 1, 2].map(() => h("span"));
  const node = h(`a.chart.${kind}`, {}, h("span.name", {}, name, " ", time), value, drawing, top, h("span.hours", {}, hours));
  let at = [], values = [], begin = 0, end = 1, current = null, whole = null, chosen = null;

  const x = index => WIDTH * (at[index] - begin) / (end - begin);
  function choose(index) {
    chosen = index == null || !at.length ? null : Math.max(0, Math.min(at.length - 1, index));
    const shown = chosen ?? (whole == null ? at.length - 1 : null);
    mark.style.display = chosen == null ? "none" : "";
    if (chosen != null) ["x1", "x2"].forEach(name => mark.setAttribute(name, x(chosen)));
    const hour = chosen == null ? whole?.note ?? "" : date(at[chosen]);
    put(time, hour);
    // What is true now is not what was true at the last point.
    const told = chosen == null && current != null ? current : values[shown];
    put(value, !at.length ? "–" : shown == null ? whole.text : show(told));
    node.setAttribute("aria-label", `${name}: ${value.textContent}${chosen == null ? "" : ` at ${hour}`}`);
    node.setAttribute("href", at.length ? href(shown) : "#/jobs");
  }
  const nearest = event => {
    const box = drawing.getBoundingClientRect(), wanted = begin + (end - begin) * (event.clientX - box.left) / box.width;
    return at.reduce((best, one, index) => Math.abs(one - wanted) < Math.abs(at[best] - wanted) ? index : best, 0);
  };
  node.onpointermove = event => choose(nearest(event));
  node.onpointerleave = node.onblur = () => choose(null);
  node.onkeydown = event => {
    const way = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!way) return;
    event.preventDefault();
    choose((chosen ?? at.length - 1) + way * Math.max(1, Math.round(at.length / 60)));
  };

  /** `now` is the value of this moment. `all` has the text for the whole time, if that is what is looked at, and a note on it. */
  return { node, update(times, numbers, from, until, step, { now, all } = {}) {
    [at, values, begin, end, current, whole] = [times, numbers, from, until, now, all];
    const most = roundUp(Math.max(0, now ?? 0, ...values), isTime), y = value => (HEIGHT - (HEIGHT - 2) * value / most).toFixed(1);
    let path = "", filled = "", first = 0;
    at.forEach((time, index) => {
      // A time that no node has seen is left out of the line.
      const isNew = !index || time - at[index - 1] > 3 * step;
      if (isNew) first = index;
      path += `${isNew ? "M" : "L"}${x(index).toFixed(1)} ${y(values[index])}`;
      filled += `${isNew ? `M${x(index).toFixed(1)} ${HEIGHT}L` : "L"}${x(index).toFixed(1)} ${y(values[index])}`;
      if (index === at.length - 1 || at[index + 1] - time > 3 * step) filled += `L${x(index).toFixed(1)} ${HEIGHT}L${x(first).toFixed(1)} ${HEIGHT}Z`;
    });
    line.setAttribute("d", path);
    area.setAttribute("d", filled);
    put(top, show(most));
    hours.forEach((label, at) => put(label, (end - begin > HOURS_MAX ? day : clock)(begin + (end - begin) * at / 2)));
    choose(chosen);
  } };
}
