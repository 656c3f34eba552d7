// The buttons and dialogs that create, edit, run, pause and delete schedules.

import { ask, OWN_ZONE } from "../shared/api.js";
import { button } from "../shared/controls.js";
import { command, confirm, form, h } from "../shared/dom.js";
import { done } from "../shared/notice.js";
import { guarded } from "../shared/permissions.js";
import { href } from "../shared/routes.js";
import { parseTiming, timingText } from "./schedule-timing.js";
import { change } from "../shared/settings.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Schedule} Schedule */
/** @typedef {import("../../../../clients/typescript/src/schemas.js").Op} SpecOp */
/** @typedef {Pick<Schedule, "cron" | "time_zone" | "every_ms" | "missed" | "overlap" | "whole_run" | "spec">} Definition */

export const OVERLAP_LABELS = {
  allow: "Submit another job",
  skip: "Skip the run",
  "skip-run": "Skip the run, also for unfinished batches",
};
export const MISSED_LABELS = { once: "Run once to catch up", skip: "Skip the missed runs" };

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
    const definition = withEdits(BLANK, values, () => true);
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
    // A definition is replaced as a whole, so this starts from the newest one, including its secrets.
    const definition = withEdits(await ask(`${schedulePath(name)}?whole=true`), values, isEdited);
    await change(schedulePath(name), "PUT", definition)();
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

/** @param {Definition} definition */
function fieldsOf(definition) {
  const { ops = [], queue = "default" } = definition.spec ?? {};
  const line = ops.length === 1 ? commandOf(ops[0]) : null;
  const commandFields = [
    { name: "command", label: "Command", hint: "./extract --all", value: line ?? "" },
    { name: "cwd", label: "Working directory", hint: "/srv/etl", value: ops[0]?.cwd ?? "" },
  ];
  return [
    {
      name: "timing",
      label: 'When: a cron expression, "every 5 min" or "every day at 3:00"',
      hint: "30 2 * * *",
      value: timingText(definition),
    },
    { name: "zone", label: "Time zone", value: definition.time_zone ?? OWN_ZONE },
    ...(line === null ? [] : commandFields),
    { name: "queue", label: "Queue", value: queue },
    {
      name: "overlap",
      label: "If the last job is unfinished",
      value: overlapChoice(definition),
      choices: OVERLAP_LABELS,
    },
    { name: "missed", label: "After an outage", value: definition.missed, choices: MISSED_LABELS },
  ];
}

/**
 * Returns a definition in which only the edited fields have changed.
 * @param {Definition} definition
 * @param {Record<string, string>} values
 * @param {(field: string) => boolean} isEdited
 */
function withEdits({ cron, time_zone, every_ms, missed, overlap, whole_run, spec = {} }, values, isEdited) {
  const choice = isEdited("overlap") ? values.overlap : overlapChoice({ overlap, whole_run });
  const isRetimed = isEdited("timing") || isEdited("zone");
  // The node derives these kinds from a command's options, which an edit can change.
  const ops = (spec.ops ?? []).map((op) =>
    ["exec_to_files", "exec_as"].includes(op.kind ?? "") ? { ...op, kind: "exec" } : op,
  );
  if (isEdited("command")) ops[0] = { ...ops[0], argv: undefined, shell: values.command };
  if (isEdited("cwd")) ops[0] = { ...ops[0], cwd: values.cwd.trim() || undefined };
  return {
    ...(isRetimed ? parseTiming(values.timing, values.zone) : { cron, time_zone, every_ms }),
    missed: isEdited("missed") ? values.missed : missed,
    ...(choice === "skip-run" ? { overlap: "skip", whole_run: true } : { overlap: choice }),
    spec: { ...spec, ops, queue: isEdited("queue") ? values.queue.trim() : spec.queue },
  };
}
