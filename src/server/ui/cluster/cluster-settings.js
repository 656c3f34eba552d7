// The cards of the Cluster view that show and change settings: submissions, access and the policy.

import { ask } from "../shared/api.js";
import { button, card } from "../shared/controls.js";
import { confirm, count, digits, form, h, when } from "../shared/dom.js";
import { guarded } from "../shared/permissions.js";
import { change } from "../shared/settings.js";
import {
  countField,
  durationField,
  exactDuration,
  inWords,
  parseCount,
  parseDuration,
  parsePeriod,
} from "../shared/typed-values.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Auth} Auth */
/** @typedef {import("../../../../clients/typescript/src/schemas.js").Drain} Drain */
/** @typedef {import("../../../../clients/typescript/src/schemas.js").Policy} Policy */
/** @typedef {{ auth: Auth, drain: Drain, policy: Policy }} Settings */

/**
 * @typedef {object} Rule
 * @property {keyof Policy} name
 * @property {string} title
 * @property {string} text The current value, in words.
 * @property {import("../shared/dom.js").Field} field
 * @property {(text: string) => Promise<unknown>} toValue Returns the value to save, or fails.
 */

/** @typedef {"archive_after_ms" | "delete_after_ms"} PeriodName */

const ACCESS_MODES = {
  off: ["on-hold", "open", "Anyone who can reach a node has full access."],
  observe: ["on-hold", "observing", "Tokens are optional. Nodes log the requests that they would reject."],
  require: ["succeeded", "tokens required", "Every request needs a token."],
};

/**
 * Reads the node's own copy of the settings, which is available without a leader.
 * @param {number} timeoutMs
 * @returns {Promise<Settings>}
 */
export async function loadSettings(timeoutMs) {
  /** @type {<T>(path: string) => Promise<T>} */
  const read = (path) => ask(path, "GET", undefined, { isLocal: true, timeoutMs });
  const [auth, drain, policy] = await Promise.all([
    /** @type {Promise<Auth>} */ (read("/v1/auth")),
    /** @type {Promise<Drain>} */ (read("/v1/drain")),
    /** @type {Promise<Policy>} */ (read("/v1/policy")),
  ]);
  return { auth, drain, policy };
}

/** @param {Settings} settings */
export function settingsCards({ auth, drain, policy }) {
  return [
    card("Policy", null, h("ul.rows.policy", {}, rules(policy).map(ruleRow))),
    submissionsCard(drain),
    accessCard(auth),
  ];
}

/** @param {Drain} drain */
function submissionsCard({ drained, by, reason, since }) {
  const reopen = change("/v1/drain", "PUT", { drained: false });
  const action = drained
    ? button("Accept jobs", reopen, { icon: "play", kind: "primary" })
    : button("Stop accepting jobs", closeSubmissions, { kind: "danger" });
  const text = drained
    ? [`${by ?? "An administrator"} drained the cluster `, when(since), reason ? `: ${reason}` : "."]
    : "The cluster is not drained.";
  return card(
    "Submissions",
    drained ? h("span.badge.failed", {}, "rejected") : null,
    h("div.card-text", {}, h("p", {}, text), guarded(action, "administerAll")),
  );
}

function closeSubmissions() {
  return form(
    "Stop accepting jobs?",
    "Stop accepting jobs",
    [{ name: "reason", label: "Reason (optional)", hint: "Moving to new disks" }],
    ({ reason }) => change("/v1/drain", "PUT", { drained: true, reason: reason.trim() || undefined })(),
    { destroys: true, about: h("p", {}, "The cluster rejects new jobs. Existing jobs still run.") },
  );
}

/** @param {Auth} auth */
function accessCard({ mode, you }) {
  const [tone, label, text] = ACCESS_MODES[mode];
  const queues = you?.queues?.length ? you.queues.join(", ") : "all";
  return card(
    "Access",
    h(`span.badge.${tone}`, {}, label),
    h(
      "div.card-text",
      {},
      h("p", {}, text),
      you &&
        h(
          "p.dim",
          {},
          `You are logged in as ${you.user}. Roles: ${you.roles.join(", ")}. Queues: ${queues}.`,
          you.expires_at !== null && [" Token expires: ", when(you.expires_at), "."],
        ),
    ),
  );
}

/**
 * Returns the rules that the node reports.
 * @param {Policy} policy
 */
function rules(policy) {
  const oversized = { false: "Keep waiting", true: "Put on hold" };
  const holdsOversized = policy.bury_impossible ? "true" : "false";
  const poolTimeout = exactDuration(policy.pool_timeout_ms ?? 0);
  /** @type {Rule[]} */
  const all = [
    {
      name: "live_jobs_max",
      title: "Maximum number of unfinished jobs",
      text: digits(policy.live_jobs_max ?? 0),
      field: countField({ name: "live_jobs_max", label: "Jobs", value: digits(policy.live_jobs_max ?? 0) }),
      toValue: parseCount,
    },
    periodRule(policy, "archive_after_ms", "Archive finished jobs after"),
    periodRule(policy, "delete_after_ms", "Delete finished jobs after"),
    {
      name: "pool_timeout_ms",
      title: "Restart a failed leader's jobs after",
      text: poolTimeout,
      field: durationField({ name: "pool_timeout_ms", label: "Duration", value: poolTimeout }),
      toValue: parseDuration,
    },
    {
      name: "bury_impossible",
      title: "Jobs that are too large for every worker",
      text: oversized[holdsOversized],
      field: { label: "Action", value: holdsOversized, choices: oversized },
      toValue: async (text) => text === "true",
    },
  ];
  return all.filter(({ name }) => name in policy);
}

/**
 * @param {Policy} policy
 * @param {PeriodName} name
 * @param {string} title
 * @returns {Rule}
 */
function periodRule(policy, name, title) {
  const ms = policy[name] ?? null;
  const value = ms === null ? "never" : exactDuration(ms);

  /** @param {Record<string, string>} values */
  async function explain(values) {
    const { meaning, deleted } = await previewPeriod(policy, name, values[name]);
    return [meaning, deleted > 0 && h("b.error-text", {}, ` This deletes ${count(deleted, "job")} now.`)];
  }

  /** @param {string} text */
  async function toValue(text) {
    const { periodMs, meaning, deleted } = await previewPeriod(policy, name, text);
    if (deleted === 0) return periodMs;

    const verb = `Delete ${count(deleted, "job")}`;
    const about = [
      h("p", {}, meaning),
      h("p", {}, "This cannot be undone. A job that an unfinished job still needs is deleted later."),
    ];
    if (!(await confirm(`${verb}?`, verb, null, { destroys: true, about }))) throw new Error("Nothing was changed.");
    return periodMs;
  }

  const field = { label: 'Period, or "never"', hint: "30d", value, explain };
  const isDelayed = name === "delete_after_ms" && delaysDeletion(policy.archive_after_ms ?? null, ms);
  return { name, title, text: isDelayed ? `${value}, if archived` : value, field, toValue };
}

/**
 * Only archived jobs are deleted. A period of `null` means never.
 * @param {number | null} archiveMs
 * @param {number | null} deleteMs
 */
function delaysDeletion(archiveMs, deleteMs) {
  return deleteMs !== null && (archiveMs === null || archiveMs > deleteMs);
}

/**
 * @param {number | null} archiveMs
 * @param {number | null} deleteMs
 */
function describeDelay(archiveMs, deleteMs) {
  if (deleteMs === null || !delaysDeletion(archiveMs, deleteMs)) return "";
  const deletion = `the deletion after ${inWords(deleteMs)}`;
  const effect = archiveMs === null ? `stops ${deletion}` : `delays ${deletion} until then`;
  return ` This ${effect}, because only archived jobs are deleted.`;
}

/**
 * @param {Policy} policy
 * @param {PeriodName} name
 * @param {string} text
 */
async function previewPeriod(policy, name, text) {
  const periodMs = await parsePeriod(text);
  /** @type {{ archive_after_ms: number | null, would_delete: number }} */
  const preview = await ask("/v1/policy/preview", "POST", { [name]: periodMs });

  const outcome = name === "archive_after_ms" ? "archived" : "deleted";
  const rule = periodMs === null ? `never ${outcome}` : `${outcome} ${inWords(periodMs)} after they finish`;
  const lowersArchiveAge = name === "delete_after_ms" && preview.archive_after_ms !== policy.archive_after_ms;
  const sideEffect = lowersArchiveAge ? " This also lowers the period for archiving to the same value." : "";
  const delay = name === "archive_after_ms" ? describeDelay(periodMs, policy.delete_after_ms ?? null) : "";
  return { periodMs, meaning: `Jobs are ${rule}.${sideEffect}${delay}`, deleted: preview.would_delete };
}

/** @param {Rule} rule */
function ruleRow({ name, title, text, field, toValue }) {
  const edit = () =>
    form(title, "Save", [{ name, ...field }], async (values) =>
      change("/v1/policy", "PUT", { [name]: await toValue(values[name]) })(),
    );
  const action = guarded(button("Edit", edit, { icon: "edit" }), "administerAll");
  action.setAttribute("aria-label", `Edit: ${title}`);
  return h("li", { "data-key": name }, h("span.summary", {}, title), h("b", {}, text), action);
}
