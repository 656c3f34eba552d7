// The Groups view: the progress of each batch of jobs.

import { ask, Refusal } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { button, emptyState, pageHeader, searchField } from "../shared/controls.js";
import { firstCommand, h, refreshSoon } from "../shared/dom.js";
import { groupCard } from "./group-progress.js";
import { render } from "../shared/render.js";
import { queryString } from "../shared/routes.js";

const GROUPS_PER_STEP = 50;
/** The most groups in one response. */
const PAGE_SIZE = 1000;

/** @typedef {{ groups: Group[], isComplete: boolean, isForbidden?: boolean }} GroupList */

/** @returns {View} */
export function groupsView() {
  const node = h("div.page");
  /** @type {QueryCache<GroupList>} */
  const cache = new QueryCache();
  let prefix = "";
  let maxGroups = GROUPS_PER_STEP;

  /** @param {string} text */
  function search(text) {
    prefix = text.trim();
    maxGroups = GROUPS_PER_STEP;
    refreshSoon();
  }

  function showMore() {
    maxGroups += GROUPS_PER_STEP;
    return refresh();
  }

  async function refresh() {
    const requested = prefix;
    const list = await cache.get(requested, () => loadGroups(requested));
    if (requested !== prefix) return;
    render(
      node,
      pageHeader("Groups", searchField("Find groups by prefix", search)),
      list.groups.length === 0 && h("div.card", {}, explainEmptyList(list, prefix)),
      list.groups.slice(0, maxGroups).map(groupCard),
      list.groups.length > maxGroups && h("p", {}, button("Show more groups", showMore)),
      !list.isComplete && h("p.dim", {}, "Not all groups are listed. Type the beginning of a name to find a group."),
    );
  }
  return { node, refresh };
}

/**
 * Returns the groups with unfinished jobs first, and otherwise the most recently finished first.
 * @param {string} prefix
 * @returns {Promise<GroupList>}
 */
async function loadGroups(prefix) {
  try {
    // The server sorts by name, so finished groups could crowd the active groups out of a single page.
    const [active, all] = await Promise.all([fetchGroups({ prefix, active: true }), fetchGroups({ prefix })]);
    const activeNames = new Set(active.groups.map((group) => group.name));
    const finished = all.groups.filter((group) => !activeNames.has(group.name));
    const groups = [
      ...active.groups.toSorted((a, b) => Number(a.settled) - Number(b.settled)),
      ...finished.toSorted((a, b) => Number(b.last_finished_at) - Number(a.last_finished_at)),
    ];
    return { groups, isComplete: all.next === null };
  } catch (error) {
    if (!(error instanceof Refusal && error.code === "forbidden")) throw error;
    return { groups: [], isComplete: true, isForbidden: true };
  }
}

/**
 * @param {Params} params
 * @returns {Promise<GroupPage>}
 */
function fetchGroups(params) {
  return ask(`/v1/groups?${queryString({ ...params, limit: PAGE_SIZE })}`);
}

/**
 * @param {GroupList} list
 * @param {string} prefix
 */
function explainEmptyList({ isForbidden }, prefix) {
  if (isForbidden) {
    const cause = h("p", {}, "Listing groups requires a token with the read role.");
    const hint = h("p", {}, "To list a group's jobs, search for ", h("code", {}, "group:NAME"), ".");
    return emptyState("warning", "Cannot list groups", cause, hint);
  }
  if (prefix) return emptyState("search", "No matching groups");
  return emptyState(
    "groups",
    "No groups yet",
    h("p", {}, "Submit related jobs in a group to track them as one batch:"),
    firstCommand("submit --group thumbnails --commands list.txt"),
  );
}
