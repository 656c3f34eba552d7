// How the last hour or another time went, what needs attention, and what runs.

import { ask, now } from "./api.js";
import { act, all } from "./acts.js";
import { chart } from "./charts.js";
import { action, command, count, date, digits, duration, failure, firstCommand, h, keyed, put, refreshSoon, sentence, shorten, steady, when } from "./dom.js";
import { health, latest } from "./health.js";
import { bar } from "./progress.js";
import { TIMES, between, ended, ranged, span, timeOf, told as toldOf } from "./range.js";
import { newJob } from "./submit.js";
import { limitsOf, liveMemory, memoryTaken, runTime } from "./usage.js";

const MINUTE = 60_000, FAILURES_EVERY_MS = 30_000;
/** How far back the node's histories reach, and how often each is asked for. */
const HISTORY = { hour: { reaches: 61 * MINUTE, every: 10_000 }, day: { reaches: 1445 * MINUTE, every: MINUTE }, week: { reaches: (7 * 1440 + 30) * MINUTE, every: 5 * MINUTE }, year: { reaches: Infinity, every: 5 * MINUTE } };
/** So many kinds of failures are shown at first, so that running jobs stay on the screen. */
const GROUPS = 5;
/** So many jobs are named in an address. */
const ADDRESS_IDS = 200;
/** An estimate needs so much time that was measured. */
const MEASURED_MS = 3 * MINUTE;

/** Which buried jobs have not failed: those that somebody has set aside, and those that are too large for every worker. */
const ASIDE = 'held_by =~ "aside|until a worker"';

/** What solves a problem. */
const REMEDIES = {
  closed: ["Accept jobs again", () => ask("/v1/drain", "PUT", { drained: false })],
  all_paused: ["Resume all", () => ask("/v1/queues/*", "PUT", { paused: false })],
  queue_paused: ["Resume", one => ask(`/v1/queues/${encodeURIComponent(one.queue)}`, "PUT", { paused: false })],
  pool_off: ["Switch on", () => ask("/v1/pool", "PUT", { active: true })],
};
/** While one of these is the case, nobody can say when waiting jobs will start. */
const UNSERVED = ["no_leader", "no_worker", "all_paused", "queue_paused", "pool_off"];

const waited = value => value ? duration(value) : "none";
const jobsOf = query => `#/jobs?${new URLSearchParams(query)}`;

/** The time that is looked at, as addresses say it. Links to jobs keep it. */
let time = {};
const jobAt = id => `#/jobs/${id}${Object.keys(time).length ? `?${new URLSearchParams(time)}` : ""}`;

/** The charts of the last hour, or of the time that is chosen. */
function history() {
  const charts = h("div.charts"), note = h("p.dim.note");
  /** What was asked for, and the part of it that is shown. */
  let known = null, told = null, asked = 0, shown = null, isNow = true;
  const rate = value => `${value && value < 10 ? value.toFixed(1).replace(".0", "") : digits(Math.round(value))}/min`;
  // Archived jobs belong to the past that the charts show.
  const within = (status, index) => jobsOf({ ...(status && { status }), ...(index == null ? time : { from: new Date(told.at[index] - Math.max(MINUTE, told.step_ms)).toISOString(), to: new Date(told.at[index]).toISOString() }) });
  const submitted = index => {
    const before = index == null ? told.last_job[0] - told.submitted[0] : told.last_job[Math.max(0, index - Math.ceil(MINUTE / told.step_ms))], last = told.last_job[index ?? told.at.length - 1];
    if (last - before > ADDRESS_IDS) return jobsOf({ archived: "true", q: `id > ${before}`, after: last + 1 });
    return jobsOf(last > before ? { ids: Array.from({ length: last - before }, (_, at) => last - at).join() } : {});
  };
  const waiting = () => jobsOf({ status: "queued", sort: "oldest" });
  const charted = {
    waiting: chart("waiting", "held", digits, waiting),
    submitted: chart("submitted", "busy", rate, submitted),
    succeeded: chart("succeeded", "good", rate, index => within("success", index)),
    failed: chart("failed", "ill", rate, index => within("buried,error", index)),
    oldest_ms: chart("longest wait", "held", waited, waiting, true),
  };
  charts.append(...Object.values(charted).map(one => one.node));

  /** What was counted in the minute before each point. Of longer steps it is the mean. */
  const byMinute = values => values.map((_, index) => {
    const first = Math.max(0, index + 1 - Math.ceil(MINUTE / told.step_ms));
    const since = first ? told.at[first - 1] : told.at[0] - told.step_ms;
    return values.slice(first, index + 1).reduce((sum, value) => sum + value, 0) * MINUTE / Math.max(MINUTE, told.at[index] - since);
  });
  /** The points between two moments. */
  function cut(begin, end) {
    const first = known.at.findIndex(at => at > begin), last = known.at.findLastIndex(at => at <= end) + 1;
    return Object.fromEntries(Object.entries(known).map(([name, values]) => [name, Array.isArray(values) ? first < 0 ? [] : values.slice(first, last) : values]));
  }
  const sum = values => values.reduce((sum, value) => sum + value, 0);

  return { node: h("div", {}, charts, note),
    /** In how many milliseconds so many waiting jobs have started, if it goes on like the last minutes. Null if that can't be said. */
    timeFor(waiting) {
      if (!isNow || !told || latest.problems.some(one => UNSERVED.includes(one.code))) return null;
      const first = told.at.findIndex(at => at > now() - 5 * MINUTE), measured = now() - told.at[first] + told.step_ms;
      const ended = sum([told.succeeded, told.failed].flatMap(values => values.slice(first)));
      // The rate says what the workers can do only if jobs have waited for them all the time.
      return first < 0 || measured < MEASURED_MS || !ended || told.waiting.slice(first).includes(0) ? null : waiting * measured / ended;
    },
    async refresh([from, to], live) {
      isNow = !from && !to;
      const end = Math.min(to ?? Infinity, now()), begin = from ?? end - (isNow ? 60 : 30 * 1440) * MINUTE;
      const range = Object.keys(HISTORY).find(name => begin >= now() - HISTORY[name].reaches) ?? "year";
      if (shown !== range || Date.now() - asked >= HISTORY[range].every) {
        known = await ask(`/v1/stats/history?range=${range}`);
        [asked, shown] = [known.at.length > 1 ? Date.now() : 0, range];
      }
      told = cut(begin, to ?? Infinity);
      const highest = values => Math.max(0, ...values), isCount = name => !["waiting", "oldest_ms"].includes(name);
      const whole = name => isCount(name) ? { text: digits(sum(told[name])) } : name === "waiting" ? { text: digits(highest(told.waiting)), note: "at most" } : { text: waited(highest(told.oldest_ms)) };
      for (const [name, one] of Object.entries(charted)) {
        one.update(told.at, isCount(name) ? byMinute(told[name]) : told[name], begin, isNow ? Math.max(end, told.at.at(-1) ?? 0) : end, told.step_ms, isNow ? { now: { waiting: live.queued, oldest_ms: live.queued ? undefined : 0 }[name] } : { all: whole(name) });
      }
      const first = known.at.length > 1 && Math.max(known.since, known.at[0] - known.step_ms);
      put(note, !first ? "The charts begin in a few seconds." : first > begin + Math.max(2 * MINUTE, known.step_ms) ? `Data since ${date(first)}.` : "");
      note.hidden = !note.textContent;
    } };
}

const examples = new Map();
/** One job of each group, which tells what has failed if the error does not. */
async function readExamples(groups) {
  const ids = groups.map(group => group.example).filter(id => !examples.has(id));
  if (ids.length) for (const job of (await ask(`/v1/jobs?fields=id,name,ops&ids=${ids}`)).jobs) examples.set(job.id, job);
}

/** What distinguishes a group of failures. */
function described(group) {
  const job = examples.get(group.example), what = job?.name ?? (!group.error_line && job?.ops && shorten(command(job.ops[0]), 50));
  return h("span", {}, h("b", {}, `${digits(group.count)} × ${failure({ ...group, error: group.error_line })}`),
    group.error_line && group.fail_reason !== "signal" && [" · ", h("q", {}, shorten(group.error_line, 120))],
    h("span.dim", {}, ` · ${group.queues.join(", ")} · `, what && `${group.count > 1 ? "such as " : ""}${what}, `, h("a", { href: jobAt(group.example) }, `job ${group.example}`), ", ", when(group.last_at)));
}

/** What a group is selected by, without the time. The address of its list has that. */
const kindOf = select => select.filter.replace(/( and changed_at (>=|<) \d+)+$/, "");

/** Jobs that failed for one reason. `acted` is called when something was done to them. */
function failures(first, acted) {
  let known = first;
  const what = h("span.what"), show = h("a.button", {}, "Show");
  const together = (label, name) => action(label, async () => {
    const group = known;
    if (await act(name, await all(group.select, group.after), described(group)).finally(acted)) await health();
  });
  return { node: h("li", {}, what, together("Run again", "kick"), together("Discard", "discard"), show), update(one) {
    known = one;
    put(what, described(one));
    show.setAttribute("href", jobsOf({ status: one.select.status, q: kindOf(one.select), ...time }));
  } };
}

/** Something that is not well, and the button that helps. */
function problem(first) {
  let known = first;
  // Of many paused queues the last ones are only counted, and no button can tell which they are.
  const isNamed = first.code !== "queue_paused" || first.queue != null;
  const text = h("span.what"), [label, run] = isNamed && REMEDIES[first.code] || [];
  const node = h(`li.${first.level}`, {}, text, label && action(label, async () => { await run(known); await health(); refreshSoon(); }), first.href && h("a.button", { href: first.href }, "Show"));
  return { node, update: one => { known = one; put(text, sentence(one.text)); } };
}

/** `live` knows how much memory the commands take. */
const running = live => () => {
  const node = h("li");
  return { node, update: job => put(node, h("span.run", {}, h("span.what", {}, h("a", { href: jobAt(job.id) }, String(job.id)), " ", job.name && h("b", {}, `${job.name} `),
    h("code", {}, shorten(command(job.ops.find(op => op.status === "running") ?? job.ops[0]), 70)), h("span.dim", {}, ` · ${job.queue} · `, runTime(job, limitsOf(job.ops)), memoryOf(job, live), ` on ${job.worker ?? "a worker"}`)), bar(job))) };
};
const memoryOf = (job, live) => {
  const taken = memoryTaken(job, limitsOf(job.ops), live.of(job));
  return taken && [", ", taken];
};

const welcome = () => h("div.empty", {}, h("p", {}, h("b", {}, "No jobs yet."), " Submit the first one in a terminal:"), firstCommand("submit --follow echo hello"),
  h("p", {}, "or here: ", newJob()), h("p", {}, "Jobs that run regularly have a ", h("a", { href: "#/schedules" }, "schedule"), "."));

export function overview() {
  const taken = liveMemory(), run = running(taken);
  const charts = history(), numbers = h("p.numbers"), needs = h("ul.needs"), calm = h("p"), more = h("p"), runs = h("ul.plain"), idle = h("p.dim"), first = h("div", { hidden: true }, welcome());
  let query = new URLSearchParams(), groups = [], after = null, asked = 0, before = "", most = GROUPS;
  /** How many things were done to groups, and after how many of them the groups were read and drawn. */
  let actions = 0, known = 0, drawn = 0;

  const choices = Object.entries(TIMES).map(([name, [text]]) => [name, h("a", { href: name ? `#/?ended=${name}` : "#/" }, text)]);
  // Times that were typed or chosen in a chart have no name.
  const exact = h("a", { hidden: true }), other = h("button.quiet", { type: "button", onclick: async () => {
    const chosen = await between(query);
    if (chosen) location.hash = `#/?${new URLSearchParams(chosen)}`;
  } }, "Between …");
  choices.push(["between", exact]);

  /** Failures are grouped anew only if there are others, if something was done to a group, or for another time. */
  async function readFailures(stats) {
    const state = `${stats.live.buried} ${stats.totals.error} ${actions} ${query}`;
    if (state === before && Date.now() - asked < FAILURES_EVERY_MS) return;
    const doneBefore = actions, [since, until] = span(query).map(at => at && Math.round(at));
    const answer = await ask(`/v1/failures?${new URLSearchParams({ ...(since && { since }), ...(until && { until }) })}`);
    [after, before, asked, known] = [answer.after, state, Date.now(), doneBefore];
    groups = answer.groups.map(group => ({ ...group, after }));
    await readExamples(groups);
  }
  /** The node looks at a bounded number of jobs. */
  const notAll = () => h("span", {}, groups.length ? "These are the newest failures. " : `No job after job ${after} has failed. `,
    h("a", { href: jobsOf({ status: "buried,error", after: Number(after) + 1, ...time }) }, "Show older ones"));
  const sum = (live, ...names) => names.reduce((sum, name) => sum + live[name], 0);
  const place = (many, what, status, more) => h("span", {}, h("a", { href: jobsOf({ status, ...more }) }, `${digits(many)} ${what}`));
  /** What `raftq status` says in the same words. What was set aside has the status of a failure, and has not failed. */
  function counted({ live, aside = 0 }) {
    const failed = live.buried - aside, later = sum(live, "delayed", "blocked");
    return [place(live.queued, "waiting", "queued"), later && place(later, "delayed or blocked", "delayed,blocked"), place(sum(live, "running", "reserved", "canceling"), "running", "reserved,running,canceling"),
      failed && place(failed, "failed", "buried", aside && { q: `not ${ASIDE}` }), aside && place(aside, "set aside", "buried", { q: ASIDE })];
  }
  const everything = action("Run all failed jobs again", async () => {
    const times = ended(query), select = { status: "buried,error", filter: `not ${ASIDE}${times ? ` and (${times})` : ""}` };
    if (await act("kick", await all(select)).finally(() => { actions += 1; })) await health();
  });
  const elseWhen = ({ live, aside = 0 }) => h("span", {}, "No job that failed then needs attention. ", live.buried > aside && h("a", { href: "#/" }, "Show all failures"));
  const keyOf = one => one.select ? `${one.select.status} ${kindOf(one.select)}` : `${one.code} ${one.queue ?? one.node ?? ""}`;

  const current = h("div", {}, h("nav.ranges", { "aria-label": "Time" }, choices.map(([, link]) => link), other), charts.node, numbers,
    h("section", {}, h("header.titled", {}, h("h2", {}, "Needs attention"), everything), calm, needs, more), h("section", {}, h("h2", {}, "Running now"), idle, runs));
  return { node: h("div.page", {}, first, current), route(to) {
    [query, time] = [to.query, timeOf(to.query)];
    for (const [name, link] of choices) name === ranged(query) ? link.setAttribute("aria-current", "true") : link.removeAttribute("aria-current");
    exact.hidden = ranged(query) !== "between";
    if (exact.hidden) return;
    exact.setAttribute("href", `#/?${query}`);
    put(exact, toldOf(query));
  }, async refresh() {
    if (!latest.text) await health();
    const [stats, work] = await Promise.all([ask("/v1/stats"), ask("/v1/jobs?status=running&limit=12&fields=id,name,queue,status,worker,started_at,run_started_at,progress,ops")]);
    // The charts come last, right before the numbers: both say how many jobs wait, and failures may take a while.
    await readFailures(stats);
    await charts.refresh(span(query), stats.live);
    const { live } = stats, isEmpty = !stats.totals.submitted;
    first.hidden = !isEmpty;
    current.hidden = isEmpty && !latest.problems.length;
    const left = live.queued ? charts.timeFor(live.queued) : null;
    const isNow = !ranged(query);
    put(numbers, h("span", {}, !isNow && h("span.dim", {}, "Now: "), [...counted(stats), left > MINUTE ? h("span.dim", {}, `at this rate all waiting jobs have started in about ${duration(left)}`) : null].filter(Boolean).flatMap((one, at) => at ? [" · ", one] : [one])));
    // Groups of failures say more than the number of failed jobs.
    const problems = latest.problems.filter(one => one.code !== "buried" || isNow && !groups.length), listed = [...problems, ...groups.slice(0, most)];
    // Rows stay under the pointer, except those to which something was just done.
    const shown = known === drawn ? steady(needs, listed, keyOf) : listed;
    drawn = known;
    keyed(needs, shown, keyOf, one => one.select ? failures(one, () => { actions += 1; }) : problem(one));
    put(more, groups.length > most ? h("button", { type: "button", onclick: () => { most = Infinity; refreshSoon(); } }, `Show ${count(groups.length - most, "more kind")} of failures`) : "");
    put(calm, after ? notAll() : !isNow && !groups.length ? elseWhen(stats) : problems.length + groups.length ? "" : "Nothing: no job has failed, and nothing is paused.");
    calm.hidden = !calm.textContent;
    more.hidden = !more.textContent;
    everything.hidden = groups.length < 2 && everything.querySelector(".refusal").hidden;
    keyed(runs, work.jobs, job => job.id, run);
    put(idle, work.jobs.length ? "" : "No job is running.");
    idle.hidden = work.jobs.length > 0;
    // The view is complete without it.
    if (await taken.refresh(work.jobs).catch(() => false)) keyed(runs, work.jobs, job => job.id, run);
  } };
}
