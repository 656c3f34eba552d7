// The dialogs that edit one job: its command or arguments, its time limit and start deadline, and its resources.

import { ask, number } from "../shared/api.js";
import { report, requeue } from "../jobs/bulk.js";
import { form, refreshSoon, typed } from "../shared/dom.js";
import { isFinished, isRunning } from "../shared/job-state.js";
import { isCommand } from "../shared/job-text.js";
import { formatJson, parseTypedJson } from "../shared/json-view.js";
import { GPU, requestedAmount } from "../shared/named-resources.js";
import { done } from "../shared/notice.js";
import { jobHref } from "../shared/routes.js";
import { durationField, exactDuration, parseDuration } from "../shared/typed-values.js";
import { restartChoice } from "./restart-choice.js";

/**
 * @typedef {object} Editor
 * @property {import("../shared/dom.js").Field[]} fields
 * @property {(values: Record<string, string>) => Promise<object>} patchOf
 */

/**
 * Returns the label of the button that calls `editJob`, or `null` if the job cannot be edited.
 * @param {Job} job
 */
export function editLabel(job) {
  if (isRunning(job) || job.replaced_by || (job.isReplaced && !isFinished(job)) || !editorOf(job)) return null;
  if (isFinished(job)) return "Edit and rerun";
  return startsAfterEdit(job) ? "Edit and retry" : "Edit";
}

/**
 * A finished job cannot change, so its edit submits a copy.
 * @param {Job} job
 */
export async function editJob(job) {
  const editor = editorOf(job);
  if (!editor) return;
  const { id } = job;
  if (isFinished(job)) {
    /** @param {Record<string, string>} values */
    const submitCopy = async (values) => {
      /** @type {{ id: number }} */
      const copy = await ask(`/v1/jobs/${id}/rerun`, "POST", { set: await editor.patchOf(values) });
      done(`Job ${id} resubmitted as job ${copy.id}.`, { href: jobHref(copy.id) });
    };
    await form(`Edit and rerun job ${id}`, "Submit a copy", editor.fields, submitCopy);
    refreshSoon();
    return;
  }
  const verb = startsAfterEdit(job) ? "Save and retry" : "Save";
  const original = editor.fields.find(({ name }) => name === "payload")?.value;
  const restart = await restartChoice(job, (values) => values.payload !== original);
  const fields = restart ? [...editor.fields, restart.field] : editor.fields;
  /** @param {Record<string, string>} values */
  const saveEdit = async (values) => save(job, { ...(await editor.patchOf(values)), ...restart?.patchOf(values) });
  const saved = await form(`Edit job ${id}`, verb, fields, saveEdit);
  if (!saved) return;

  const step = restart?.patchOf(saved).from_step;
  if (startsAfterEdit(job) && !step) {
    const result = await requeue([id], ["failed", "retrying"]);
    if (result.changed.length + result.rejections.length > 0)
      return report(result, { verb: "retry", outcome: "edited and queued for retry" });
  }
  done(step ? `Job ${id} edited and queued for retry from step ${step}.` : `Job ${id} edited.`);
  refreshSoon();
}

/** @param {Job} job */
export async function editResources(job) {
  const { id, needs } = job;
  const names = [...new Set([GPU, ...Object.keys(job.resources)])];
  const needFields = [
    { name: "cores", label: "Cores", value: number(needs?.cores) },
    { name: "ram_mb", label: "Memory (MB)", value: number(needs?.ram_mb) },
    { name: "disk_mb", label: "Disk (MB)", value: number(needs?.disk_mb) },
  ];
  const namedFields = names.map((name) => ({
    name: `resources.${name}`,
    label: name === GPU ? "GPUs" : `Resource ${name}`,
    value: requestedAmount(job, name),
  }));
  const fields = [...(needs ? needFields : []), ...namedFields];
  await form(`Edit the resources of job ${id}`, "Save", fields, (values) => {
    // The patch removes a resource whose amount is null.
    const amounts = names.map((name) => /** @type {const} */ ([name, decimal(values[`resources.${name}`]) || null]));
    const changed = amounts.filter(([name, amount]) => (amount ?? 0) !== requestedAmount(job, name));
    return ask(`/v1/jobs/${id}`, "PATCH", {
      ...(needs && {
        needs: { cores: decimal(values.cores), ram_mb: typed(values.ram_mb), disk_mb: typed(values.disk_mb) },
      }),
      ...(changed.length > 0 && { resources: Object.fromEntries(changed) }),
    });
  });
  refreshSoon();
}

/** @param {Job} job */
function startsAfterEdit({ state }) {
  return state === "failed" || state === "retrying";
}

/**
 * Rejects the edit if someone else changed the same work. The version that the dialog opened with cannot decide that,
 * because every attempt of a retrying job increases the version.
 * @param {Job} job
 * @param {object} patch
 */
async function save(job, patch) {
  /** @type {Job} */
  const current = await ask(`/v1/jobs/${job.id}?fields=ops,version`);
  if (formatJson(current.ops.map(specOf)) !== formatJson(job.ops.map(specOf)))
    throw new Error(`Job ${job.id} was edited while this dialog was open. Close the dialog to see the changes.`);
  await ask(`/v1/jobs/${job.id}`, "PATCH", { ...patch, version: current.version });
}

/**
 * @param {Job} job
 * @returns {Editor | null}
 */
function editorOf(job) {
  // The copy of a finished job does not wait for the original's dependencies.
  const ops = isFinished(job) ? job.ops.map((op) => ({ ...op, depends: [] })) : job.ops;
  if (!ops.some(({ kind }) => isCommand(kind))) return withDeadline(payloadEditor(ops), job);
  // Replacing several ops would write back the placeholders of hidden environment variables.
  return ops.length === 1 ? withDeadline(commandEditor(ops[0], job.timeout_s), job) : null;
}

/**
 * @param {Editor | null} editor
 * @param {Job} job
 * @returns {Editor | null}
 */
function withDeadline(editor, job) {
  if (!editor) return null;
  const value = Number.isFinite(job.expire_ms) ? exactDuration(job.expire_ms) : "";
  const field = durationField({ name: "expire_ms", label: "Start within", hint: "No deadline", value });
  return {
    fields: [...editor.fields, field],
    patchOf: async (values) => ({
      ...(await editor.patchOf(values)),
      ...(values.expire_ms !== value && { expire_ms: await optionalDuration(values.expire_ms) }),
    }),
  };
}

/** @param {number | null | undefined} seconds */
function timeLimitField(seconds) {
  const value = seconds ? exactDuration(Math.round(number(seconds) * 1000)) : "";
  return durationField({ name: "timeout_s", label: "Time limit", hint: "No limit", value });
}

/**
 * @param {number | null | undefined} seconds
 * @param {Record<string, string>} values
 */
async function timeLimitPatch(seconds, { timeout_s: text }) {
  if (text === timeLimitField(seconds).value) return {};
  const ms = await optionalDuration(text);
  return { timeout_s: ms === null ? null : ms / 1000 };
}

/**
 * @param {Op} op
 * @param {number | null} timeLimit
 * @returns {Editor | null}
 */
function commandEditor({ args: { shell, argv, cwd } = {} }, timeLimit) {
  if (shell === undefined && !argv) return null;
  const command = argv
    ? { label: "Program and arguments (JSON)", value: formatJson(argv) }
    : { label: "Command", value: shell ?? "" };
  return {
    fields: [
      { name: "command", type: "textarea", ...command },
      { name: "cwd", label: "Working directory", value: cwd ?? "" },
      timeLimitField(timeLimit),
    ],
    patchOf: async (values) => ({
      ...(argv ? { argv: parseTypedJson(values.command) } : { shell: values.command }),
      ...(values.cwd !== (cwd ?? "") && { cwd: values.cwd.trim() || null }),
      ...(await timeLimitPatch(timeLimit, values)),
    }),
  };
}

/**
 * Edits the first op that has not succeeded. The patch replaces `ops`, because a patch of `args` would be merged into
 * the old arguments, which keeps deleted keys and drops nulls.
 * @param {Op[]} ops
 * @returns {Editor | null}
 */
function payloadEditor(ops) {
  const edited = ops.find(({ status }) => status !== "success") ?? ops[0];
  const { body, args = null } = edited;
  if (typeof body === "object") return null;
  const field =
    body === undefined ? { label: "Arguments (JSON)", value: formatJson(args) } : { label: "Body", value: body };
  return {
    fields: [{ name: "payload", type: "textarea", ...field }, timeLimitField(edited.timeout_s)],
    patchOf: async (values) => {
      const { payload } = values;
      const timeLimit = await timeLimitPatch(edited.timeout_s, values);
      if (payload === field.value && ops.length === 1) return timeLimit;

      const input = body === undefined ? { args: parseTypedJson(payload) } : { body: payload };
      const change = { ...input, ...timeLimit };
      return { ops: ops.map((op) => ({ ...specOf(op), ...ownPriority(op, ops), ...(op === edited && change) })) };
    },
  };
}

/** @param {Op} op */
function specOf({ kind, args, body, timeout_s: timeout, depends }) {
  return { kind, args, body, timeout_s: timeout, depends };
}

/**
 * An op reports its effective priority, which is the job's priority unless the ops differ.
 * @param {Op} op
 * @param {Op[]} ops
 */
function ownPriority({ priority }, ops) {
  return ops.some((other) => other.priority !== priority) && { priority };
}

/**
 * Returns text that is not a number unchanged, so that the server explains the error.
 * @param {string} text
 */
function decimal(text) {
  return Number.isFinite(Number(text)) ? Number(text) : text;
}

/**
 * Returns `null` for an empty field, with which a patch removes the setting.
 * @param {string} text
 */
async function optionalDuration(text) {
  return text.trim() === "" ? null : parseDuration(text);
}
