// The part of the New job dialog that submits a job for an application's workers.

import { ask } from "../shared/api.js";
import { form, h } from "../shared/dom.js";
import { parseTypedJson } from "../shared/json-view.js";
import { denial } from "../shared/permissions.js";
import { isCommand } from "../shared/job-text.js";
import { render } from "../shared/render.js";

const PYTHON_PREFIX = "python:";

const DIFFERENCES =
  "The job gets none of the options that your code sets, such as limits and retries, and its arguments stay plain JSON. " +
  "To keep options and types such as Decimal, edit and rerun an earlier job.";

const FIELDS = [
  { name: "kind", label: "Function or kind", hint: "send-mail, or python:tasks:send_mail" },
  { name: "args", label: "Arguments (JSON)", hint: '{"to": "ann"}', type: "textarea" },
  { name: "queue", label: "Queue", value: "default" },
];

/**
 * Returns the control that replaces one form of the dialog with the other.
 * @param {"Command" | "Function"} current
 * @param {() => unknown} openOther
 */
export function jobTypeSwitch(current, openOther) {
  const leave = () => {
    control.closest("dialog")?.close();
    openOther();
  };
  const choices = ["Command", "Function"].map((type) => {
    const isCurrent = type === current;
    return h("button", { type: "button", "aria-pressed": String(isCurrent), onclick: isCurrent ? null : leave }, type);
  });
  const control = h("div.segmented.job-type", { role: "group", "aria-label": "Type of job" }, choices);
  return control;
}

/** @param {() => unknown} openCommandForm */
export async function functionForm(openCommandForm) {
  const suggestions = h("datalist", { id: "job-kinds" });
  const about = [jobTypeSwitch("Function", openCommandForm), h("p.dim", {}, DIFFERENCES), suggestions];
  await Promise.all([form("New job", "Submit", FIELDS, submit, { about }), suggestKinds(suggestions)]);
}

/**
 * Suggests the kinds that workers have declared, and fills in the queue if they all serve the same one.
 * @param {HTMLElement} suggestions A list in the open dialog.
 */
async function suggestKinds(suggestions) {
  if (denial("readCluster")) return;
  const [kind, queue] = suggestions.closest("form")?.querySelectorAll("input") ?? [];

  // The form is usable without suggestions.
  const list = await /** @type {Promise<WorkerList>} */ (ask("/v1/workers")).catch(() => null);
  const workers = list?.workers ?? [];
  const declared = new Set(workers.flatMap((worker) => worker.kinds ?? []));
  const kinds = [...declared].filter((name) => !isCommand(name) && name !== "python").sort();
  render(
    suggestions,
    kinds.map((value) => h("option", { value })),
  );
  kind.setAttribute("list", suggestions.id);

  kind.oninput = () => {
    const capable = workers.filter((worker) => worker.kinds?.includes(kind.value));
    const queues = [...new Set(capable.flatMap((worker) => worker.queues ?? []))];
    if (queues.length === 1 && !queues[0].endsWith("*")) queue.value = queues[0];
  };
  // A queue that the user has typed must stay.
  queue.oninput = () => {
    kind.oninput = null;
  };
}

/** @param {Record<string, string>} values */
async function submit({ kind, args, queue }) {
  const spec = { ...callSpec(kind.trim(), parseTypedJson(args.trim() || "{}")), queue: queue.trim() };

  /** @type {{ results: { id?: number, error?: { message: string } }[] }} */
  const { results } = await ask("/v1/jobs", "POST", spec);
  const [{ id, error }] = results;
  if (error) throw new Error(error.message);
  location.hash = `#/jobs/${id}`;
}

/**
 * Puts the arguments of a Python function into the envelope that its worker expects.
 * @param {string} kind
 * @param {unknown} args
 */
function callSpec(kind, args) {
  if (!kind) throw new Error("Enter a function or a kind.");
  if (!kind.startsWith(PYTHON_PREFIX)) return { kind, args };
  if (args === null || typeof args !== "object") {
    throw new Error("A Python function takes an array of positional arguments, or an object of keyword arguments.");
  }

  const name = kind.slice(PYTHON_PREFIX.length);
  const call = Array.isArray(args) ? { args, kwargs: {} } : { args: [], kwargs: args };
  return { kind, name, args: { function: name, ...call } };
}
