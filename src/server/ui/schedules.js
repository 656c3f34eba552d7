// Schedules: when each is due and how its last jobs went; created, changed and removed.

import { ask, jsonText } from "./api.js";
import { action, coming, command, confirm, count, date, digits, duration, firstCommand, form, h, keyed, put, row, table, when } from "./dom.js";
import { STATUSES, statusBadge, statusOf } from "./job-status.js";
import { failureSummary } from "./job-text.js";
import { done } from "./notice.js";
import { change, either, exactly, milliseconds, search, silently } from "./settings.js";

const pathOf = name => `/v1/schedules/${encodeURIComponent(name.trim())}`;
const timing = ({ cron, time_zone: zone, every_ms: every }) => cron ? `${cron} ${zone}` : `every ${exactly(every)}`;
/** Why the last slot gave no job. */
const SKIPPED = { missed: "missed", overlapped: "skipped: the last job still runs", existed: "skipped: the job exists", refused: "rejected" };

/** The command of a job with one op, or null. In a schedule's spec an op has `shell` or `argv` itself, and not in `args`. */
const commandOf = ([op, ...others]) => !others.length && (op.shell ?? op.argv) ? command({ kind: "exec", args: op }) : null;

// ---- The dialog

/** What the dialog shows of a definition. */
const shownOf = ({ cron, time_zone: zone, every_ms: every, spec }) => ({ due: cron ?? `every ${exactly(every)}`, zone: zone ?? ownZone(), line: commandOf(spec.ops), cwd: spec.ops[0].cwd ?? "", queue: spec.queue });
const ownZone = () => Intl.DateTimeFormat().resolvedOptions().timeZone;

/** Asks when the jobs are due and what they run. Only what was edited is changed in the definition, which is replaced as a whole. */
async function define(name) {
  const before = name ? shownOf(await ask(pathOf(name))) : { due: "", zone: ownZone(), line: "", cwd: "", queue: "default" };
  const fields = [!name && { name: "name", label: "Name", hint: "nightly" },
    { name: "due", label: "When: a cron expression, or “every 5 min”, “every day at 3:00”", hint: "30 2 * * *", value: before.due },
    { name: "zone", label: "Time zone", value: before.zone },
    before.line != null && { name: "line", label: "Command", hint: "./extract --all", value: before.line }, before.line != null && { name: "cwd", label: "Working directory", hint: "/srv/etl", value: before.cwd },
    { name: "queue", label: "Queue", value: before.queue }].filter(Boolean);
  return form(name ? `Change the schedule ${name}` : "A schedule submits a job each time it is due.", name ? "Save" : "Create schedule", fields, async values => {
    const isEdited = field => field in values && values[field] !== before[field];
    const { cron, time_zone, every_ms, missed, overlap, spec } = name ? await ask(`${pathOf(name)}?whole=true`) : { spec: { ops: [{}] } };
    const timing = isEdited("due") || isEdited("zone") ? timingOf(values) : { cron, time_zone, every_ms };
    // The node chooses between the kinds of commands, by what they need.
    const ops = spec.ops.map(op => ["exec_to_files", "exec_as"].includes(op.kind) ? { ...op, kind: "exec" } : op);
    if (isEdited("line")) ops[0] = { ...ops[0], argv: undefined, shell: values.line };
    if (isEdited("cwd")) ops[0] = { ...ops[0], cwd: values.cwd.trim() || undefined };
    await change(pathOf(name ?? values.name), "PUT", { ...timing, missed, overlap, if_absent: !name, spec: { ...spec, ops, ...(isEdited("queue") && { queue: values.queue.trim() }) } })();
    if (!name) done(`Schedule ${values.name.trim()} created.`, { href: `#/schedules/${encodeURIComponent(values.name.trim())}` });
  });
}

const DAYS = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/** `every day at 3`, `every monday at 8:30`, `every weekday at 18:00` as a cron expression, or null. */
function cronOf(every) {
  const [, day, hour, minute = "0"] = every.match(/^(\w+?)s?(?:\s+at)?\s+(\d{1,2})(?::(\d\d))?\s*$/i) ?? [], name = day?.toLowerCase().slice(0, 3);
  const days = { day: "*", weekday: "1-5", ...(DAYS.includes(name) && { [day.toLowerCase()]: DAYS.indexOf(name) }) }[day?.toLowerCase()];
  return days == null ? null : `${Number(minute)} ${hour} * * ${days}`;
}
function timingOf({ due, zone }) {
  const [, every] = due.match(/^\s*every\s+(.*)$/i) ?? [], cron = every ? cronOf(every) : due.trim();
  if (cron != null) return { cron, time_zone: zone.trim() };
  const every_ms = milliseconds(every);
  if (typeof every_ms !== "number") throw new Error(`“${due.trim()}” is not understood. Write 0 3 * * *, every 5 min, or every day at 3:00.`);
  return { every_ms };
}

// ---- The view

const RUNS = 20;
/** So many schedules have their last runs in the list. */
const WITH_RUNS = 50;

/** Null if there is none of this name: somebody may have removed it while it is shown. */
async function readOne(name) {
  try {
    return await ask(pathOf(name));
  } catch (error) {
    if (error.code !== "not_found") throw error;
    return null;
  }
}

/** The last jobs of these schedules, by id. */
async function readRuns(schedules) {
  const ids = schedules.slice(0, WITH_RUNS).flatMap(one => one.recent_jobs ?? []);
  const { jobs } = ids.length ? await ask(`/v1/jobs?fields=id,name,status,exit_code,fail_reason,suspended,signal,error_line,received_at,run_started_at,run_ms&ids=${ids}`) : { jobs: [] };
  return new Map(jobs.map(job => [job.id, job]));
}
const runsOf = (schedule, runs) => (schedule.recent_jobs ?? []).slice(-RUNS).map(id => runs.get(id)).filter(job => job && !job.missing);
const dot = job => h(`a.dot.${statusOf(job)}`, { href: `#/jobs/${job.id}`, title: `job ${job.id}, ${date(job.received_at)}: ${statusOf(job) === "failed" ? failureSummary(job) : STATUSES[statusOf(job)].label}`, "aria-label": `job ${job.id}: ${STATUSES[statusOf(job)].label}` });

export function schedules() {
  let known = [], runs = new Map(), name = null;
  const list = table("Schedules", ["Schedule", ["When", "less"], "Next", "Last runs", ["Jobs", "number.less"], ["Skipped", "number.less"], ""]);
  const find = search("Find a schedule", () => draw()), nothing = h("div"), facts = h("div"), missing = h("p", { role: "status", hidden: true });
  const edit = action("Change", async () => void await define(name)), remove = action("Remove", async () => {
    if (!await confirm(`Remove the schedule ${name}? Its jobs stay.`, "Remove", null, { destroys: true })) return;
    await change(pathOf(name), "DELETE")();
    location.hash = "#/schedules";
  });
  const heading = h("h2"), one = h("section.one", { hidden: true }, h("header", {}, heading, edit, remove, h("a.button", { href: "#/schedules" }, "Close")), facts);
  find.node.append(action("New schedule", async () => void await define()));
  find.node.querySelector("button").className = "primary";
  remove.querySelector("button").className = "danger";
  const outcome = schedule => {
    const { last } = schedule, dots = runsOf(schedule, runs).map(dot);
    const skipped = last && !last.job && h("span.said", {}, SKIPPED[last.outcome] ?? last.outcome, last.error && `: ${last.error.message}`, " ", when(last.slot_at));
    return dots.length || skipped ? h("span.dots", {}, dots, skipped) : last?.job ? h("a", { href: `#/jobs/${last.job}` }, `job ${last.job}`) : h("span.dim", {}, "none yet");
  };
  const make = ({ name }) => {
    const post = verb => silently(change(`${pathOf(name)}/${verb}`, "POST", {})), act = either(action("Resume", post("resume")), action("Pause", post("pause")));
    const run = action("Run now", async () => {
      const { id } = await change(`${pathOf(name)}/run`, "POST", {})();
      done(`Job ${id} started.`, { href: `#/jobs/${id}` });
    });
    const made = row(list, schedule => [h("a", { href: `#/schedules/${encodeURIComponent(name)}` }, name), timing(schedule), schedule.paused ? h("span.badge.on-hold", {}, "paused") : when(schedule.next_at),
      outcome(schedule), digits(schedule.submitted), digits(schedule.skipped)], h("span", {}, run, act.node));
    const { update } = made;
    made.update = schedule => { update(schedule); act.show(schedule.paused); };
    return made;
  };
  const draw = () => {
    const due = schedule => schedule.paused ? Infinity : schedule.next_at ?? Infinity;
    const sorted = [...known].sort((one, other) => due(one) === due(other) ? 0 : due(one) - due(other));
    const found = find.of(sorted, schedule => schedule.name);
    keyed(list.body, found, schedule => schedule.name, make);
    list.node.hidden = find.input.hidden = !known.length;
    put(nothing, found.length ? "" : known.length ? "No schedule matches." : h("div.empty", {}, h("p", {}, "No schedules yet. Create one here, or in a terminal:"), firstCommand("schedule add nightly --cron '30 2 * * *' -- ./extract")));
  };

  /** What a schedule's jobs are, for people. */
  function described(schedule) {
    const { ops, queue, ...spec } = schedule.spec, lines = ops.map(op => op.shell ?? op.argv ? command({ kind: "exec", args: op }) : jsonText(op, 0));
    const last = runsOf(schedule, runs).reverse(), failed = last.filter(job => job.fail_reason && job.status !== "success").length;
    return h("div", {}, schedule.notes?.map(note => h("p", {}, note)),
      h("p", {}, `${timing(schedule)} · `, schedule.paused ? "paused" : schedule.next?.length ? ["next ", coming(schedule.next[0]), schedule.next.length > 1 && !(schedule.every_ms < 60_000) && `, then ${schedule.next.slice(1, 4).map(date).join(", ")}`] : "no next time", ` · queue ${queue}`),
      lines.map(line => h("pre", { tabindex: "0" }, line)), ops[0].cwd ? h("p.dim", {}, `in ${ops[0].cwd}`) : null,
      h("h3", {}, last.length ? `Last ${count(last.length, "run")}${failed ? `, ${failed} failed` : ""}` : "It has not run yet."),
      last.length > 0 && h("div.wide", {}, h("table", { "aria-label": "Last runs" }, h("tbody", {}, last.map(job => h("tr", {}, h("td", {}, h("a", { href: `#/jobs/${job.id}` }, String(job.id))), h("td", {}, statusBadge(job)),
        h("td", {}, when(job.received_at)), h("td", {}, job.run_ms == null ? "" : duration(job.run_ms)), h("td.said", {}, job.status !== "success" && job.fail_reason && failureSummary(job).slice(0, 160))))))),
      h("details", {}, h("summary", {}, "Definition, as JSON"), h("pre", { tabindex: "0" }, jsonText({ queue, ...spec, ops }))));
  }
  return { node: h("div.page", {}, h("h1", {}, "Schedules"), missing, one, find.node, list.node, nothing), route: ({ path }) => { name = path[1] || null; }, async refresh() {
    const asked = name, shown = asked ? await readOne(asked) : null;
    known = (await ask("/v1/schedules")).schedules;
    runs = await readRuns([...(shown ? [shown] : []), ...known]);
    draw();
    one.hidden = !shown;
    missing.hidden = !asked || Boolean(shown);
    put(missing, missing.hidden ? "" : `There is no schedule ${asked}.`);
    if (!shown) return;
    const isOpen = facts.querySelector("details")?.open;
    put(heading, shown.name);
    put(facts, described(shown));
    if (isOpen) facts.querySelector("details").open = true;
  } };
}
