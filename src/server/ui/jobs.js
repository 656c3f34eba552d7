// The list of jobs, newest first, and one job beside it.

import { act, all, fits, hasEnded } from "./acts.js";
import { ask, plain } from "./api.js";
import { around, details } from "./details.js";
import { action, command, count, digits, firstCommand, h, keyed, problem, put, refreshSoon, row, shorten, STATES, stateOf, table, when } from "./dom.js";
import { job as jobPanel } from "./job.js";
import { TIMES, atTime, between, ended, endOf, ranged, timeOf, told } from "./range.js";
import { newJob } from "./submit.js";
import { limitsOf, liveMemory, memoryTaken, runTime } from "./usage.js";

const ROWS = 50;
const FIELDS = "id,queue,name,status,kind,priority,attempts,received_at,started_at,run_started_at,run_ms,peak_ram_mb,ended_at,changed_at,exit_code,fail_reason,error_line,archived,version";
/** What is asked for the jobs that are shown, and not for all that are looked at. */
const LIVE_FIELDS = `${FIELDS},held_by,blocked_by,ready_at,progress,worker`;
const CHOICES = { "": "any state", "queued": "waiting", "delayed,blocked": "delayed or blocked", "reserved,running,canceling": "running", "buried,error": "failed", "success": "success", "canceled": "canceled" };
/** Orders of the list, with their names in the API. Only waiting jobs and those at work have a turn. */
const SORTS = { "": ["newest first", "newest"], oldest: ["oldest first", "id"], next: ["next to run first", "priority"] };
/** A node looks at a bounded number of jobs for each answer. The page goes on for this long, then offers to look further. */
const SEARCH_MS = 4000;
/** The same where the page only looks whether other jobs belong into a list. After that it rests so many times as long. */
const RECHECK_MS = 1000, RESTS = 20;

// ---- What is asked for

const ADDRESS_KEYS = ["status", "queue", "q", "ids", "archived", "sort", "ended", "from", "to"];
/** The fields of a job that a filter can compare, as in `Field` of `src/api/job.rs`. */
const COMPARED = new Set(`id queue name status kind priority groups resource_group unique limits needs effective_needs needs_override lease_ms on_failure
  on_failure_run rerun_on_loss retries lost_limit backoff no_retry_after_ms meta comment reasons submitted_by parent keep_output ops attempts retries_left
  lost exit_code fail_reason error_line run_ms peak_ram_mb worker received_at started_at run_started_at ended_at changed_at archived version log_serial
  log_dropped progress checkpoint blocked_by held_by ready_at`.split(/\s+/));
/** `priority < 0`, `not (name = x`, `kind in (a, b)`: a comparison at the beginning. `DAY=1 ./load` are words that a job may have. */
const isFilter = text => COMPARED.has(text.match(/^\s*(?:not\b\s*|\(\s*)*([a-z]\w*)[\w.]*\s*(?:[=<>~]|!=|!~|in\s*\()/i)?.[1]);

/** The selection of an address, with the names that the API gives to a listing's parameters. */
function selection(query) {
  if (query.get("ids")) return { ids: query.get("ids") };
  const chosen = {}, typed = query.get("q")?.trim(), time = ended(query);
  for (const name of ["status", "queue"]) if (query.get(name)) chosen[name] = query.get(name);
  // What ended at some time may be archived by now.
  if (query.get("archived") || time) chosen.archived = true;
  if (typed) chosen[isFilter(typed) ? "filter" : "words"] = typed;
  if (time) chosen.filter = chosen.filter ? `${/\bor\b/i.test(typed) ? `(${typed})` : typed} and (${time})` : time;
  return chosen;
}
/** "failed, running" */
const wordsOf = statuses => statuses === "buried" ? "failed or set aside" : [...new Set(statuses.split(",").map(name => STATES[name] ?? name))].join(", ");
const orderOf = query => (SORTS[query.get("sort")] ?? SORTS[""])[1];

/** The address that the search box leads to: `191`, `#191` and `job 191` are a job, anything else narrows the list. */
export function lookFor(words, { path, query }) {
  const [, id] = words.match(/^(?:job\s*)?#?\s*(\d+)$/i) ?? [];
  if (id) return `#/jobs/${id}`;
  const kept = new URLSearchParams(path[0] === "jobs" ? query : timeOf(query));
  ["after", "ids"].forEach(name => kept.delete(name));
  words ? kept.set("q", words) : kept.delete("q");
  return `#/jobs${kept.size ? `?${kept}` : ""}`;
}

const list = (chosen, more) => ask(`/v1/jobs?${new URLSearchParams({ fields: FIELDS, ...chosen, ...more })}`);

/** A page of jobs and where to go on. `soFar` gets what is known while it goes on. */
async function pageOf(chosen, order, after, { soFar = () => {}, time = SEARCH_MS, most = ROWS, fields = FIELDS } = {}) {
  if (chosen.ids) return { jobs: (await list(chosen, { fields })).jobs, next: null };
  const until = Date.now() + time, jobs = [];
  let next = after;
  do {
    const asking = list(chosen, { order, fields, limit: Math.min(1000, most - jobs.length), ...(next && { after: next }) });
    // A search that takes too long ends with what it has found.
    const page = await asking.catch(error => { if (next === after) throw error; });
    if (!page) break;
    jobs.push(...page.jobs);
    next = page.next;
    soFar({ jobs, next });
  } while (next && jobs.length < most && Date.now() < until);
  return { jobs, next };
}

// ---- The view

const commands = new Map(), limits = new Map();
/** Commands don't change while jobs wait or run, and come with long outputs: they are asked for once. */
async function learnCommands(jobs) {
  const ids = jobs.map(job => job.id).filter(id => !commands.has(id));
  if (!ids.length) return;
  if (commands.size > 5000) [commands, limits].forEach(known => known.clear());
  const answer = await ask(`/v1/jobs?fields=id,ops&ids=${ids}`);
  for (const { id, ops } of answer.jobs) {
    if (!ops) continue;
    commands.set(id, ops.length > 1 ? `${ops.length} steps: ${ops.map(command).join("; ")}` : command(ops[0]));
    limits.set(id, limitsOf(ops));
  }
}

export function jobs() {
  let route = { path: ["jobs"], query: new URLSearchParams() }, asked = null, rows = [], next = null, reached = null, top = 0, fresh = 0, entered = [], recheckAt = 0, panel = null;
  let older = 0, mistake = "", lastChosen = null;
  /** By id, with the status that it had. */
  const chosen = new Map();
  const near = around(), live = liveMemory();

  const status = h("select", { "aria-label": "State", onchange: () => narrow("status", status.value) }, Object.entries(CHOICES).map(([value, text]) => h("option", { value }, text)));
  const names = h("datalist", { id: "queue-names" });
  let queues = null;
  /** Of thousands of queues, those that contain what was typed. */
  const suggest = async () => {
    queues ??= ask("/v1/queues").then(answer => answer.queues.map(one => one.name), () => []);
    const found = (await queues).filter(name => name.toLowerCase().includes(queue.value.trim().toLowerCase()));
    names.replaceChildren(...found.slice(0, 50).map(value => h("option", { value })));
  };
  const queue = h("input", { type: "search", placeholder: "any queue", "aria-label": "Queue", list: "queue-names", onfocus: () => { queues = null; suggest(); }, oninput: suggest, onchange: () => narrow("queue", queue.value.trim()) });
  const sort = h("select.order", { "aria-label": "Order", onchange: () => narrow("sort", sort.value) }, Object.entries(SORTS).map(([value, [text]]) => h("option", { value }, text)));
  // Times that were typed or chosen in a chart have an option of their own, which says them.
  const exact = h("option", { value: "between", hidden: true });
  const time = h("select", { "aria-label": "Ended", onchange: () => chooseTime(time.value) }, Object.entries(TIMES).map(([value, [, text]]) => h("option", { value }, text)), exact, h("option", { value: "ask" }, "ended between …"));
  const archived = h("input", { type: "checkbox", onchange: () => narrow("archived", archived.checked ? "true" : "") });
  const looksFor = h("span.dim");
  const newer = h("a.button", { hidden: true }, "‹ Back"), further = h("a.button", { hidden: true }, "Next ›");
  const arrived = h("button", { type: "button", hidden: true, onclick: () => { chosen.clear(); asked = null; pane.scrollTop = 0; refreshSoon(); } });
  const every = h("input", { type: "checkbox", "aria-label": "Choose all on this page", onchange: () => {
    rows.forEach(job => every.checked ? chosen.set(job.id, job) : chosen.delete(job.id));
    draw();
  } });

  const jobTable = table("Jobs", [["", "check"], ["Job", "id"], ["State", "status"], ["Command", "command"], ["Details", "details"], ["Queue", "queue"], ["Run time", "timing"], ["Memory", "memory"], ["Submitted", "time"]]);
  jobTable.node.querySelector("th").append(every);
  const timeHead = jobTable.node.querySelector("th.time");
  jobTable.node.hidden = true;
  const empty = h("div.empty", { role: "status" }, "Searching…"), end = h("p.dim.end");
  const refused = problem(), selected = h("strong");
  const verbs = { kick: together("Run again", "kick"), cancel: together("Cancel", "cancel"), priority: together("Priority", "priority"), archive: together("Archive", "archive") };
  const matching = action(`Choose all that match`, async () => {
    (await all(selection(route.query))).forEach(job => chosen.set(job.id, job));
    draw();
  }, refused);
  const acts = h("div.chosen", { role: "group", "aria-label": "Chosen jobs", hidden: true }, selected, matching, Object.values(verbs),
    h("button.quiet", { type: "button", onclick: () => { chosen.clear(); draw(); } }, "Choose none"), refused);
  const pane = h("section.list", { "aria-label": "List of jobs" },
    h("div.tools", {}, status, queue, names, time, sort, h("label.archived", {}, archived, " include archived"), looksFor, h("span.pages", {}, arrived, newer, further, newJob())), jobTable.node, empty, end, acts);
  const node = h("div.jobs", {}, pane);

  const to = (id, query = route.query) => `#/jobs${id ? `/${id}` : ""}${query.size ? `?${query}` : ""}`;
  const where = (after, more = {}) => {
    const query = new URLSearchParams(route.query);
    after ? query.set("after", after) : query.delete("after");
    Object.entries(more).forEach(([name, value]) => query.set(name, value));
    return to(route.path[1], query);
  };
  function narrow(name, value) {
    const query = new URLSearchParams(route.query);
    ["after", "ids"].forEach(name => query.delete(name));
    value ? query.set(name, value) : query.delete(name);
    location.hash = to(route.path[1], query);
  }
  async function chooseTime(name) {
    const chosen = name === "ask" ? await between(route.query) : name ? { ended: name } : {};
    if (chosen) location.hash = to(route.path[1], atTime(route.query, chosen));
    else time.value = ranged(route.query);
  }

  /** An action on the chosen jobs. It says how many they are before it does anything. */
  function together(label, name) {
    return action(label, async () => {
      if (!await act(name, [...chosen.values()])) return;
      chosen.clear();
      // What was done may have taken them out of this list.
      asked = null;
      draw();
    }, refused);
  }

  /** A click chooses one job, and with Shift all up to it. */
  function choose(job, box, isRange) {
    const ids = rows.map(one => one.id), [from, to] = [ids.indexOf(lastChosen), ids.indexOf(job.id)].sort((one, other) => one - other);
    const meant = isRange && from >= 0 ? rows.slice(from, to + 1) : [job];
    meant.forEach(one => box.checked ? chosen.set(one.id, one) : chosen.delete(one.id));
    lastChosen = job.id;
    draw();
  }

  const make = first => {
    let known = first;
    const box = h("input", { type: "checkbox", "aria-label": `Choose job ${first.id}`, onclick: event => choose(known, box, event.shiftKey) });
    const link = h("a", {}, String(first.id));
    const made = row(jobTable, job => [box, link, stateOf(job), what(job), details(job, near), job.queue, runTime(job, limits.get(job.id)), memoryTaken(job, limits.get(job.id), live.of(job)), when(ranged(route.query) ? job.ended_at ?? job.changed_at : job.received_at)]);
    made.node.onclick = event => {
      if (!event.target.closest("a, input") && !String(getSelection())) link.click();
    };
    const update = made.update;
    made.update = job => {
      known = job;
      link.setAttribute("href", to(job.id));
      box.checked = chosen.has(job.id);
      if (box.checked) chosen.set(job.id, job);
      const isOpen = String(job.id) === route.path[1];
      made.node.classList.toggle("open", isOpen);
      isOpen ? link.setAttribute("aria-current", "true") : link.removeAttribute("aria-current");
      update(job);
    };
    return made;
  };
  const what = job => {
    const line = commands.get(job.id) ?? "";
    return h("span", { title: line.slice(0, 2000) }, job.name != null && h("b", {}, `${plain(job.name)} `), h("code", {}, shorten(line)));
  };

  function draw() {
    keyed(jobTable.body, rows, job => job.id, make);
    jobTable.node.hidden = !rows.length;
    jobTable.node.style.setProperty("--digits", Math.max(4, String(rows[0]?.id ?? "").length));
    every.checked = rows.length > 0 && rows.every(job => chosen.has(job.id));
    drawChosen();
    arrived.hidden = !fresh;
    put(arrived, `${fresh >= ROWS ? `${ROWS} or more` : fresh} new ▴`);
    newer.hidden = !route.query.get("after");
    further.hidden = !next;
    if (next) further.setAttribute("href", where(next));
    empty.hidden = rows.length > 0 && !mistake;
    put(empty, mistake || (rows.length ? "" : asked == null ? `Searching…${reached ? ` None up to job ${reached}.` : ""}` : nothing()));
    const statuses = route.query.get("status")?.split(","), mayEnd = !statuses || statuses.some(status => hasEnded({ status }));
    const isCurrent = asked != null && rows.length && !next && mayEnd && !selection(route.query).archived && !route.query.get("ids");
    put(end, isCurrent ? h("span", {}, "Jobs that ended longer ago are archived. ", h("a", { href: where(null, { archived: "true" }) }, "Show them too")) : "");
    end.hidden = !isCurrent;
  }

  function drawChosen() {
    acts.hidden = !chosen.size && refused.hidden;
    put(selected, `${digits(chosen.size)} chosen`);
    const jobs = [...chosen.values()];
    for (const [name, button] of Object.entries(verbs)) button.hidden = !jobs.some(job => fits(name, job));
    matching.hidden = !next && !route.query.get("after") || chosen.size < rows.length || chosen.size > ROWS || !every.checked;
  }

  function nothing() {
    if (next) return h("p", {}, `Nothing up to job ${next}. `, h("a", { href: where(next) }, "Search further"));
    const isNarrowed = Object.keys(selection(route.query)).length > 0;
    if (older) {
      return h("p", {}, `None in the current list. ${older > ROWS ? `More than ${ROWS}` : digits(older)} older ${older === 1 ? "one matches" : "ones match"}: `, h("a", { href: where(null, { archived: "true" }) }, older === 1 ? "show it" : "show them"));
    }
    if (ranged(route.query)) return h("p", {}, "No job matches. ", h("a", { href: to(null, atTime(route.query, {})) }, "Search at any time"));
    if (isNarrowed) return h("p", {}, "No job matches. ", h("a", { href: "#/jobs" }, "Show all jobs"));
    return h("div", {}, h("p", {}, "No jobs yet. Submit the first one in a terminal:"), firstCommand("submit --follow echo hello"));
  }

  /** The address of the page before this one. */
  async function pageBefore() {
    const order = orderOf(route.query), back = { newest: ["id", 1], id: ["newest", -1] }[order];
    if (!back) return where(null);
    const after = rows[0]?.id ?? Number(route.query.get("after")) - back[1];
    // One job more tells whether this is the first page. That one has no `after`, and new jobs join it.
    const { jobs, next } = await pageOf(selection(route.query), back[0], after, { most: ROWS + 1, fields: "id" });
    const first = jobs.length > ROWS || next ? jobs.slice(0, ROWS).at(-1) : null;
    return where(first && first.id + back[1]);
  }
  newer.setAttribute("href", "#/jobs");
  newer.onclick = event => {
    event.preventDefault();
    pageBefore().then(address => { location.hash = address; }, error => refused.say(error.message));
  };

  /** The same jobs as they are now, with why they wait and how far they are. */
  async function detailed(jobs) {
    const known = new Map((await ask(`/v1/jobs?archived=true&fields=${LIVE_FIELDS}&ids=${jobs.map(job => job.id)}`)).jobs.map(job => [job.id, job]));
    return jobs.map(job => known.get(job.id)?.missing ? { ...job, missing: true } : known.get(job.id) ?? job);
  }

  async function load(key) {
    const query = route.query, chosenNow = selection(query), order = orderOf(query), soFar = page => {
      if (key !== keyOf(route) || asked === key) return;
      [rows, reached] = [[...page.jobs], page.next];
      draw();
    };
    const after = query.get("after") ?? (order === "newest" ? await endOf(query) : null);
    // New jobs are told of only where they would stand on top. This is read first: a job that comes between the two is in the page.
    const last = after || order !== "newest" || chosenNow.ids ? null : await list({ archived: true }, { order, limit: 1, fields: "id" });
    const page = await pageOf(chosenNow, order, after, { soFar });
    const isOver = !page.jobs.length && !page.next && !chosenNow.archived && !chosenNow.ids;
    const found = isOver ? (await pageOf({ ...chosenNow, archived: true }, order, after, { most: ROWS + 1, fields: "id" })).jobs.length : 0;
    const shown = page.jobs.some(job => !hasEnded(job)) ? await detailed(page.jobs) : page.jobs;
    await learnCommands(shown).catch(() => {});
    if (key !== keyOf(route)) return;
    [rows, next, older] = [shown, page.next, found];
    top = last && Math.max(last.jobs[0]?.id ?? 0, rows[0]?.id ?? 0);
    [fresh, entered] = [0, []];
    asked = key;
  }

  /** Nobody reads, has chosen or has opened anything, so rows may come and go. */
  const isCalm = () => !chosen.size && !route.path[1] && pane.scrollTop < 5 && !pane.querySelector("tbody:hover, tbody :focus");

  /** Finds jobs that were submitted before others of this page, and are only now as the list wants them. */
  async function recheck() {
    const chosen = selection(route.query), order = orderOf(route.query), after = route.query.get("after");
    const isFixed = chosen.ids || !chosen.status && !chosen.filter && (order === "newest" || order === "id" && next);
    if (isFixed || Date.now() < recheckAt) return;
    const began = Date.now(), page = await pageOf(chosen, order, after, { time: RECHECK_MS });
    recheckAt = Date.now() + RESTS * (Date.now() - began);
    const shown = new Set(rows.map(job => job.id)), end = next && rows.length ? page.jobs.findLastIndex(job => shown.has(job.id)) : ROWS;
    entered = page.jobs.filter((job, at) => at < end && !shown.has(job.id)).map(job => job.id);
  }

  /** Refreshes the rows in their places. New jobs join them only in a calm list; otherwise a button says how many there are. */
  async function update(key) {
    const above = top == null ? { jobs: [] } : await list(selection(route.query), { after: top, limit: ROWS, fields: "id" });
    await recheck();
    if (key !== asked) return;
    if (!above.jobs.length && above.next) top = Number(above.next);
    fresh = new Set([...above.jobs.map(job => job.id), ...entered]).size;
    if (isCalm() && fresh) return load(key);
    if (!rows.length) return;
    const current = await detailed(rows);
    if (key !== asked) return;
    rows = current;
    const statuses = route.query.get("status")?.split(",");
    if (statuses && isCalm() && rows.some(job => !statuses.includes(job.status))) await load(key);
  }

  const keyOf = ({ query }) => [...ADDRESS_KEYS, "after"].map(name => query.get(name) ?? "").join("\n");
  async function refresh() {
    const key = keyOf(route);
    try {
      await Promise.all([key === asked ? update(key) : load(key), panel?.refresh()]);
      mistake = "";
    } catch (error) {
      // What is wrong with a search stands where its jobs would.
      if (error.code !== "invalid") throw error;
      mistake = error.message;
    }
    draw();
    // The list is complete without it.
    const seen = await Promise.all([near, live].map(one => one.refresh(rows).catch(() => false)));
    if (seen.includes(true)) draw();
  }

  function open(id) {
    if (panel?.id === id) return;
    panel?.node.remove();
    panel = id ? jobPanel(id, () => to(null)) : null;
    if (panel) node.append(panel.node);
    node.classList.toggle("split", Boolean(id));
    // On a phone the job covers the list, so the keyboard goes there too.
    if (panel && getComputedStyle(panel.node).position === "fixed") panel.node.querySelector("h2").focus();
  }

  return {
    node,
    refresh,
    route(to) {
      const isOther = keyOf(to) !== keyOf(route), isNarrowed = ADDRESS_KEYS.some(name => to.query.get(name) !== route.query.get(name));
      route = to;
      if (isNarrowed) chosen.clear();
      if (isOther) {
        pane.scrollTop = 0;
        [rows, next, reached, asked, recheckAt, older, mistake] = [[], null, null, null, 0, 0, ""];
        draw();
      }
      const value = route.query.get("status") ?? "";
      if (![...status.options].some(option => option.value === value)) status.add(new Option(wordsOf(value), value));
      status.value = value;
      queue.value = route.query.get("queue") ?? "";
      sort.value = route.query.get("sort") in SORTS ? route.query.get("sort") : "";
      time.value = ranged(route.query);
      put(timeHead, time.value ? "Ended" : "Submitted");
      exact.hidden = time.value !== "between";
      put(exact, exact.hidden ? "" : `ended ${told(route.query)}`);
      archived.checked = Boolean(route.query.get("archived") || time.value);
      archived.disabled = Boolean(time.value);
      const words = route.query.get("ids") ? count(route.query.get("ids").split(",").length, "chosen job") : route.query.get("q") && `“${route.query.get("q")}”`;
      put(looksFor, words ? h("span", {}, `${words} `, h("a", { href: lookFor("", route) }, "Clear")) : "");
      open(/^\d+$/.test(route.path[1] ?? "") ? route.path[1] : null);
      draw();
    },
    key(event) {
      const links = [...jobTable.body.querySelectorAll("td.id a")];
      const at = links.findIndex(link => link.closest("tr").contains(document.activeElement));
      const from = at >= 0 ? at : links.findIndex(link => link.closest("tr.open"));
      if (event.key === "Escape" && panel) location.hash = to(null);
      else if (event.key === "j") links[Math.min(from + 1, links.length - 1)]?.focus();
      else if (event.key === "k") links[Math.max(from - 1, 0)]?.focus();
      else if (event.key === "x" && at >= 0) links[at].closest("tr").querySelector("input").click();
    },
  };
}
