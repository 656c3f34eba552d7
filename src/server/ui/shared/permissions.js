// Disables the controls that the user's token cannot use, and explains why.
//
// The server enforces the permissions. These rules mirror `AccessAction` in src/types, and the table of endpoints in
// src/api names the action of each route.

import { showError } from "./controls.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").TokenUser} TokenUser */
/** @typedef {TokenUser["roles"][number]} Role */

/**
 * @typedef {object} Requirement
 * @property {Role} role The role that allows the action for every user's jobs.
 * @property {Role} [ownRole] The role that allows the action for the user's own jobs.
 * @property {boolean} [allQueues] Whether the action affects all queues.
 */

/** @satisfies {Record<string, Requirement>} */
const REQUIREMENTS = {
  readCluster: { role: "read" },
  submit: { role: "submit" },
  changeJobs: { role: "operate", ownRole: "submit" },
  work: { role: "admin", ownRole: "work" },
  operate: { role: "operate" },
  operateAll: { role: "operate", allQueues: true },
  administer: { role: "admin" },
  administerAll: { role: "admin", allQueues: true },
};

/** @typedef {keyof typeof REQUIREMENTS} Action */

/**
 * What an action applies to. A job is a valid target. Absent fields are not checked.
 * @typedef {{ queue?: string | null, submitted_by?: string | null }} Target
 */

/** @type {TokenUser | null} */
let token = null;

/**
 * Sets the token whose permissions apply, or `null` if the cluster enforces none. Announces a change with the event
 * `permissions`.
 * @param {TokenUser | null} user
 */
export function setToken(user) {
  const restricted = user && !user.roles.includes("admin") ? user : null;
  const [before, after] = [token, restricted].map((one) => JSON.stringify([one?.user, one?.roles, one?.queues]));
  token = restricted;
  if (before !== after) dispatchEvent(new Event("permissions"));
}

/**
 * Returns why the token cannot perform an action, or `null` if it can.
 * @param {Action} action
 * @param {Target} [target]
 */
export function denial(action, { queue, submitted_by: owner } = {}) {
  if (!token) return null;
  /** @type {Requirement} */
  const { role, ownRole = role, allQueues } = REQUIREMENTS[action];
  const isOthers = owner !== undefined && owner !== token.user;
  if (!hasRole(token, ownRole))
    return `Requires the ${isOthers ? role : ownRole} role. Your token has: ${token.roles.join(", ")}.`;
  if (isOthers && !hasRole(token, role))
    return `Requires the ${role} role, because this belongs to ${owner ?? "another user"}.`;
  const queues = token.queues ?? [];
  if (queues.length === 0) return null;
  if (allQueues) return `This affects all queues. Your token is limited to: ${queues.join(", ")}.`;
  if (queue && !queues.some((pattern) => matches(pattern, queue)))
    return `Your token cannot access the queue ${queue}. It is limited to: ${queues.join(", ")}.`;
  return null;
}

/**
 * Disables a button or a checkbox if the token cannot perform its action, and returns it. The control can still be
 * focused, and a click shows the reason, because keyboards and touch screens have no tooltips.
 * @template {HTMLElement} Control
 * @param {Control} control The control, or an element that contains it.
 * @param {Action} action
 * @param {Target} [target]
 */
export function guarded(control, action, target) {
  const reason = denial(action, target);
  if (!reason) return control;
  const element = /** @type {HTMLElement} */ (control.querySelector("button, input") ?? control);
  element.setAttribute("aria-disabled", "true");
  element.title = reason;
  element.onclick = (event) => {
    event.preventDefault();
    showError(reason);
  };
  return control;
}

/**
 * @param {TokenUser} user
 * @param {Role} role
 */
function hasRole({ roles }, role) {
  return roles.includes(role) || (roles.includes("operate") && ["read", "submit"].includes(role));
}

/**
 * @param {string} pattern A queue's name, or a prefix that ends in `*`.
 * @param {string} queue
 */
function matches(pattern, queue) {
  return pattern.endsWith("*") ? queue.startsWith(pattern.slice(0, -1)) : pattern === queue;
}
