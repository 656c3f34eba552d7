// Addresses, the line that says how things are, and the clock that keeps the view current.
//
// An address is `#/jobs/17?queue=mail`. A view is `{ node, route({ path, query }), refresh() }`. It lives as long as the
// first word of the address stays the same, so a list keeps its place while jobs beside it are opened and closed.

import { NoAnswer } from "./api.js";
import { h, put, sentence } from "./dom.js";
import { elsewhere, health, latest } from "./health.js";
import { jobs, lookFor } from "./jobs.js";
import { greet, isLocked } from "./login.js";
import { overview } from "./overview.js";
import { timeOf } from "./range.js";
import { schedules } from "./schedules.js";
import { cluster } from "./cluster.js";
import { queues } from "./queues.js";
import { workers } from "./workers.js";

const VIEWS = { "": ["Overview", overview], jobs: ["Jobs", jobs], queues: ["Queues", queues], schedules: ["Schedules", schedules],
  workers: ["Workers", workers], cluster: ["Cluster", cluster] };
const VIEW_EVERY_MS = 2000, HEALTH_EVERY_MS = 4000;

const main = document.getElementById("main"), line = document.getElementById("health"), words = document.getElementById("words");
const note = h("p.stale", { role: "status", hidden: true });
const wait = h("p.loading", { role: "status" }, "Loading…");
let shown = null, view = null, barred = null;
/** Half a view would move under the pointer when the rest of it comes. The list of jobs says itself how far it is. */
function show(isThere) {
  wait.hidden = isThere;
  view.node.hidden = !isThere;
}

const links = new Map(Object.entries(VIEWS).map(([name, [title]]) => [name, h("a", { href: `#/${name}` }, title)]));
document.querySelector("nav").append(...links.values());

function address() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  // Links to the charts of a day were once written like this.
  return { path: path.split("/").map(decodeURIComponent), query: new URLSearchParams(query?.replace("range=day", "ended=day")) };
}

function navigate() {
  // A question belongs to the view in which it was asked, except the one for a token.
  document.querySelectorAll("dialog:not(:has([type=password]))").forEach(dialog => dialog.close());
  const route = address(), name = route.path[0] in VIEWS ? route.path[0] : "";
  if (name !== shown) {
    shown = name;
    view = VIEWS[name][1]();
    main.replaceChildren(note, wait, view.node);
    show(name === "jobs");
    note.hidden = true;
    main.scrollTop = 0;
    for (const [other, link] of links) other === name ? link.setAttribute("aria-current", "page") : link.removeAttribute("aria-current");
  }
  // Overview and jobs look at one time.
  if (["", "jobs"].includes(name)) {
    const time = new URLSearchParams(timeOf(route.query));
    ["", "jobs"].forEach(other => links.get(other).setAttribute("href", `#/${other}${time.size ? `?${time}` : ""}`));
  }
  document.title = `${[...route.path].reverse().filter(Boolean).join(" · ") || "overview"} – raftq`;
  words.value = route.query.get("q") ?? "";
  view.route?.(route);
  refresh();
}

/** Who may only submit sees the jobs of his own. */
const notAllowed = error => h("span", {}, `Your token does not show all of this: ${error.message}. `, h("a", { href: "#/jobs" }, "See your jobs"));

// One refresh at a time. What is asked for meanwhile is done once afterwards.
let refreshing = false, again = false;
async function refresh() {
  if (refreshing) { again = true; return; }
  refreshing = true;
  do {
    again = false;
    const current = view;
    try {
      await current.refresh();
      barred = null;
      if (current === view) {
        note.hidden = true;
        show(true);
      }
    } catch (error) {
      if (!(error instanceof NoAnswer) && !error.code) console.error(error);
      // What the token does not show is not asked for again and again.
      barred = error.code === "forbidden" ? current : null;
      if (current === view) {
        wait.hidden = true;
        // The form asks for a token.
        note.hidden = error.code === "unauthorized";
        put(note, error.code === "invalid" ? error.message : error.code === "forbidden" ? notAllowed(error) : `What you see below is not current: ${error.message}.`);
      }
    }
  } while (again);
  refreshing = false;
}
addEventListener("refresh", refresh);

addEventListener("health", () => {
  const { level, problems, text } = latest;
  line.className = level;
  const first = problems[0];
  const link = first?.href ? h("a", { href: first.href }, sentence(first.text)) : first && sentence(first.text);
  const more = problems.length > 1 ? h("a.more", { href: "#/" }, `and ${problems.length - 1} more`) : null;
  put(line, h("span", {}, [first ? link : text, more, first?.others ? elsewhere() : null].filter(Boolean).flatMap((part, at) => at ? [" ", part] : [part])));
});

const every = (ms, what) => {
  const turn = async () => {
    if (!document.hidden && !isLocked()) await what();
    setTimeout(turn, ms);
  };
  turn();
};

document.getElementById("find").onsubmit = event => {
  event.preventDefault();
  location.hash = lookFor(words.value.trim(), address());
};
addEventListener("keydown", event => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
  const isTyping = event.target.matches("input:not([type=checkbox]), select, textarea");
  if (event.key === "Escape" && isTyping) event.target.blur();
  else if (event.key === "/" && !isTyping) { event.preventDefault(); words.focus(); words.select(); }
  else if (!isTyping) view.key?.(event);
});
addEventListener("hashchange", navigate);
addEventListener("visibilitychange", () => { if (!document.hidden) refresh(); });
navigate();
every(HEALTH_EVERY_MS, () => latest.isBarred || health());
// If the node asks for a token, the form says more.
greet().catch(() => {});
setTimeout(() => every(VIEW_EVERY_MS, () => view === barred || refresh()), VIEW_EVERY_MS);
