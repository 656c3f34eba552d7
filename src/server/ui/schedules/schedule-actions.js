// The buttons and dialogs that create, edit, run, pause and delete schedules.

import { ask, OWN_ZONE } from "../shared/api.js";
import { button, capitalize } from "../shared/controls.js";
import { command, confirm, date, form, h } from "../shared/dom.js";
import { done } from "../shared/notice.js";
import { guarded } from "../shared/permissions.js";
import { href } from "../shared/routes.js";
import { describeTiming } from "./schedule-timing.js";
import { change } from "../shared/settings.js";
import { durationField, exactDuration, parse, parseDuration } from "../shared/typed-values.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Schedule} Schedule */
/** @typedef {import("../../../../clients/typescript/src/schemas.js").Op} SpecOp */
/** @typedef {Pick<Schedule, "cron" | "time_zone" | "every_ms" | "missed" | "overlap" | "whole_run" | "spec">} Definition */

export const OVERLAP_LABELS = {
  allow: "Submit another job",
  skip: "Skip the run",
  "skip-run": "Skip the run, also for unfinished batches",
};
export const MISSED_LABELS = { once: "Run once to catch up", skip: "Skip the missed runs" };

const REPEAT_LABELS = { cron: "At the times of a cron expression", interval: "At an interval" };

/** @type {Definition} */
const BLANK = { cron: "", missed: "once", overlap: "allow", spec: { queue: "default", ops: [{ shell: "" }] } };

/** @param {string} name */
export const schedulePath = (name) => `/v1/schedules/${encodeURIComponent(name)}`;

/** @param {string} name */
export const scheduleHref = (name) => href(`schedules/${encodeURIComponent(name)}`);

/**
 * Returns an op's command line, or `null` if the op is not a command.
 * @param {SpecOp} op
 */
export function commandOf(op) {
  // A spec has the command in the op itself, whereas a job has it in `args`.
  return (op.shell ?? op.argv) === undefined ? null : command({ kind: "exec", args: op });
}

export function newScheduleButton() {
  return guarded(button("New schedule", createSchedule, { icon: "plus", kind: "primary" }), "operate");
}

/** @param {Schedule} schedule */
export function runAndPauseButtons({ name, paused }) {
  const post = (/** @type {string} */ verb) => change(`${schedulePath(name)}/${verb}`, "POST", {});
  async function run() {
    const { id, existed } = /** @type {{ id: number, existed: boolean }} */ (await post("run")());
    done(existed ? `Job ${id} already has this schedule's unique key.` : `Job ${id} submitted.`, {
      href: href(`jobs/${id}`),
    });
  }
  return [
    button("Run now", run, { icon: "play" }),
    paused ? button("Resume", post("resume"), { kind: "primary" }) : button("Pause", post("pause"), { icon: "pause" }),
  ].map((control) => guarded(control, "operate"));
}

/** @param {Schedule} schedule */
export function editAndDeleteButtons({ name }) {
  return [
    button("Edit", () => editSchedule(name), { icon: "edit" }),
    button("Delete", () => deleteSchedule(name), { kind: "danger" }),
  ].map((control) => guarded(control, "operate"));
}

/** @param {Pick<Schedule, "overlap" | "whole_run">} definition */
export function overlapChoice({ overlap, whole_run }) {
  return whole_run ? "skip-run" : overlap;
}

function createSchedule() {
  const fields = [{ name: "name", label: "Name", hint: "nightly" }, ...fieldsOf(BLANK)];
  return form("New schedule", "Create schedule", fields, async (values) => {
    const name = values.name.trim();
    if (!name) throw new Error("invalid name: expected the name of a schedule");
    const definition = await changesOf(values, (field) => field !== "cwd" || Boolean(values.cwd.trim()));
    await change(schedulePath(name), "PUT", { ...definition, if_absent: true })();
    done(`Schedule ${name} created.`, { href: scheduleHref(name) });
  });
}

/** @param {string} name */
async function editSchedule(name) {
  const fields = fieldsOf(await ask(schedulePath(name)));
  await form(`Edit the schedule ${name}`, "Save", fields, async (values) => {
    const isEdited = (/** @type {string} */ key) =>
      fields.some((field) => field.name === key && field.value !== values[key]);
    await change(schedulePath(name), "PATCH", await changesOf(values, isEdited))();
  });
}

/** @param {string} name */
async function deleteSchedule(name) {
  const about = h("p", {}, "The jobs that it has submitted are not affected.");
  if (!(await confirm(`Delete the schedule ${name}?`, "Delete", null, { destroys: true, about }))) return;
  await ask(schedulePath(name), "DELETE");
  location.hash = href("schedules");
  done(`Schedule ${name} deleted.`);
}

/**
 * @param {Definition} definition
 * @returns {import("../shared/dom.js").Field[]}
 */
function fieldsOf(definition) {
  const { cron = "", every_ms: everyMs, time_zone: zone = OWN_ZONE } = definition;
  const { ops = [], queue = "default" } = definition.spec ?? {};
  const line = ops.length === 1 ? commandOf(ops[0]) : null;
  const commandFields = [
    {
      name: "command",
      apiName: "spec.shell",
      label: "Command",
      hint: "./extract --all",
      type: "command",
      value: line ?? "",
    },
    { name: "cwd", apiName: "spec.cwd", label: "Working directory", hint: "/srv/etl", value: ops[0]?.cwd ?? "" },
  ];
  const usesCron = (/** @type {Record<string, string>} */ values) => values.repeat === "cron";
  return [
    { name: "repeat", label: "Repeat", value: everyMs ? "interval" : "cron", choices: REPEAT_LABELS },
    { name: "cron", label: "Cron expression", hint: "30 2 * * * or @daily", value: cron, isShown: usesCron },
    { name: "time_zone", label: "Time zone", value: zone, isShown: usesCron, explain: explainCron },
    durationField({
      name: "every_ms",
      label: "Interval",
      hint: "5m",
      value: everyMs ? exactDuration(everyMs) : "",
      isShown: (values) => !usesCron(values),
    }),
    ...(line === null ? [] : commandFields),
    { name: "queue", apiName: "spec.queue", label: "Queue", value: queue },
    {
      name: "overlap",
      label: "If the last job is unfinished",
      value: overlapChoice(definition),
      choices: OVERLAP_LABELS,
    },
    { name: "missed", label: "After an outage", value: definition.missed, choices: MISSED_LABELS },
  ];
}

/** @param {Record<string, string>} values */
async function explainCron(values) {
  const timing = cronTiming(values);
  if (!timing.cron) return null;
  const { next = [] } = await parse(timing);
  return `${capitalize(describeTiming(timing))}. Next, in your time zone: ${next.map(date).join(", ")}`;
}

/** @param {Record<string, string>} values */
function cronTiming({ cron, time_zone: zone }) {
  return { cron: cron.trim(), time_zone: zone.trim() };
}

/**
 * Returns the edited fields, as the API names them.
 * @param {Record<string, string>} values
 * @param {(field: string) => boolean} isEdited
 */
async function changesOf(values, isEdited) {
  const { repeat, missed, overlap } = values;
  const spec = {
    ...(isEdited("command") && { shell: values.command }),
    ...(isEdited("cwd") && { cwd: values.cwd.trim() || null }),
    ...(isEdited("queue") && { queue: values.queue.trim() }),
  };
  return {
    ...(repeat === "cron" && ["repeat", "cron", "time_zone"].some(isEdited) && cronTiming(values)),
    ...(repeat === "interval" &&
      ["repeat", "every_ms"].some(isEdited) && { every_ms: await parseDuration(values.every_ms) }),
    ...(isEdited("missed") && { missed }),
    ...(isEdited("overlap") && (overlap === "skip-run" ? { overlap: "skip", whole_run: true } : { overlap })),
    ...(Object.keys(spec).length > 0 && { spec }),
  };
}
