// Converts what the user types and the parameters of the URL into a selection of jobs.

import { withFilter } from "../shared/job-queries.js";
import { STATES, toneOf } from "../shared/job-state.js";
import { ended, timeOf } from "../shared/range.js";
import { href } from "../shared/routes.js";

/** The URL parameters that can be typed as `NAME:VALUE`. */
export const QUALIFIERS = ["state", "queue", "group", "worker", "name", "tenant", "index"];

/** What a comparison compares with. It stays in the search text, even if it looks like a qualifier. */
const OPERAND = /[=<>~]\s*(?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s=~]+)|\bin\s*\([^)]*\)/;
const QUALIFIER = `(?:^|\\s)(status|${QUALIFIERS.join("|")}):(?:"((?:[^"\\\\]|\\\\.)+)"|(\\S+))`;
const OPERAND_OR_QUALIFIER = new RegExp(`${OPERAND.source}|${QUALIFIER}`, "g");

/**
 * Returns the ID in `191`, `#191` or `job 191`.
 * @param {string} text
 */
export function jobIdIn(text) {
  return /^\s*(?:job\s*)?#?\s*(\d+)\s*$/i.exec(text)?.[1];
}

/**
 * Returns the URL for a search. In the Jobs view, a search narrows the current filters.
 * @param {string} text
 * @param {Route} route
 */
export function searchHref(text, { path, query }) {
  const id = jobIdIn(text);
  if (id) return href(`jobs/${id}`);
  /** @type {Params} */
  const params = path[0] === "jobs" ? Object.fromEntries(query) : timeOf(query);
  const words = text.replace(OPERAND_OR_QUALIFIER, (match, name, quoted, bare) => {
    if (!name) return match;
    if (name === "state" || name === "status") Object.assign(params, { state: null, status: null });
    params[name] = bare ?? quoted.replace(/\\(.)/g, "$1");
    return "";
  });
  return href("jobs", { ...params, q: words.trim(), after: null, ids: null });
}

/**
 * Returns the API's selection for a URL.
 * @param {URLSearchParams} query
 */
export function selectionOf(query) {
  /** @type {JobSelection} */
  const selection = stateSelectionOf(query);
  for (const name of ["ids", "queue", "group", "worker", "name", "tenant", "index", "filter"]) {
    const value = query.get(name);
    if (value) selection[name] = value;
  }
  if (selection.group) selection.members = membersOf(query);
  // Only the list of a cause has a `filter`, and a cause counts no replaced jobs.
  else if (selection.filter) selection.members = "current";

  const text = query.get("q")?.trim();
  if (text) selection.search = text;
  if (query.get("archived") || impliesArchived(query)) selection.archived = "true";
  return withFilter(selection, ended(query));
}

/**
 * Returns which of a group's jobs a URL asks for. By default, they are the jobs that the group's card counts.
 * @param {URLSearchParams} query
 */
export function membersOf(query) {
  return query.get("members") || "batch";
}

/**
 * Returns the URL's `state`, or its list of API statuses.
 * @param {URLSearchParams} query
 * @returns {JobSelection}
 */
export function stateSelectionOf(query) {
  const [state, status] = [query.get("state"), query.get("status")];
  const named = STATES.find((name) => [name, toneOf(name)].includes(state ?? "")) ?? state;
  if (named) return { state: named };
  return status ? { status } : {};
}

/**
 * Returns whether the URL asks about jobs that would be incomplete without the archived jobs.
 * @param {URLSearchParams} query
 */
export function impliesArchived(query) {
  return Boolean(query.get("ids") || query.get("group") || ended(query));
}
