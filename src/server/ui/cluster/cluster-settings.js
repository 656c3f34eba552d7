// The cards of the Cluster view that show and change settings: submissions, access and the policy.

import { ask } from "../shared/api.js";
import { button, card } from "../shared/controls.js";
import { digits, form, h, typed, when } from "../shared/dom.js";
import { guarded } from "../shared/permissions.js";
import { change, exactDuration, milliseconds } from "../shared/settings.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Auth} Auth */
/** @typedef {import("../../../../clients/typescript/src/schemas.js").Drain} Drain */
/** @typedef {import("../../../../clients/typescript/src/schemas.js").Policy} Policy */
/** @typedef {{ auth: Auth, drain: Drain, policy: Policy }} Settings */

/**
 * @typedef {object} Rule
 * @property {keyof Policy} name
 * @property {string} title
 * @property {string} text The current value, in words.
 * @property {{ label: string, value: string, choices?: Record<string, string> }} field
 * @property {(text: string) => unknown} parse
 */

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
  /** @type {Rule[]} */
  const all = [
    {
      name: "live_jobs_max",
      title: "Maximum number of unfinished jobs",
      text: digits(policy.live_jobs_max ?? 0),
      field: { label: "Jobs", value: String(policy.live_jobs_max) },
      parse: typed,
    },
    durationRule(policy, "archive_after_ms", "Archive finished jobs after", "7 d (empty for never)"),
    durationRule(policy, "delete_after_ms", "Delete archived jobs after", "30 d (empty for never)"),
    durationRule(policy, "pool_timeout_ms", "Restart a failed leader's jobs after", "2 s"),
    {
      name: "bury_impossible",
      title: "Jobs that are too large for every worker",
      text: oversized[holdsOversized],
      field: { label: "Action", value: holdsOversized, choices: oversized },
      parse: (text) => text === "true",
    },
  ];
  return all.filter(({ name }) => name in policy);
}

/**
 * @param {Policy} policy
 * @param {"archive_after_ms" | "delete_after_ms" | "pool_timeout_ms"} name
 * @param {string} title
 * @param {string} example
 * @returns {Rule}
 */
function durationRule(policy, name, title, example) {
  const ms = policy[name] ?? null;
  const value = ms === null ? "" : exactDuration(ms);
  const field = { label: `Duration, such as ${example}`, value };
  return { name, title, text: value || "Never", field, parse: milliseconds };
}

/** @param {Rule} rule */
function ruleRow({ name, title, text, field, parse }) {
  const edit = () =>
    form(title, "Save", [{ name, ...field }], (values) =>
      change("/v1/policy", "PUT", { [name]: parse(values[name]) })(),
    );
  const action = guarded(button("Edit", edit, { icon: "edit" }), "administerAll");
  action.setAttribute("aria-label", `Edit: ${title}`);
  return h("li", { "data-key": name }, h("span.summary", {}, title), h("b", {}, text), action);
}
