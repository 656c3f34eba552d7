// The state tabs and filters above the job list.

import { capitalize, select } from "../shared/controls.js";
import { count, digits, h } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { stateLabel, STATES, sum, toneOf } from "../shared/job-state.js";
import { withFilters } from "../shared/routes.js";
import { impliesArchived, membersOf, stateSelectionOf } from "./search-query.js";
import { timeSelect } from "../shared/time-select.js";

const SORT_ORDERS = { "": "Newest first", oldest: "Oldest first", next: "Next to run first" };
const MEMBERS = { batch: "Current batch", current: "All batches", all: "All batches, with replaced jobs" };

/** @type {Record<string, Params>} The parameters that are removed with a filter. */
const DEPENDENT_PARAMS = { group: { members: null }, filter: { cause: null } };

/** With more queues, the user selects a queue in the search box instead. */
const MAX_QUEUE_OPTIONS = 200;

/**
 * @param {Route} route
 * @param {StateCounts | null} counts
 */
export function stateTabs(route, counts) {
  const selected = stateSelectionOf(route.query);
  /** @type {(state: JobState | null) => HTMLElement} */
  const tab = (state) => {
    const total = counts && (state ? counts[state] : sum(Object.values(counts)));
    const isCurrent = state ? selected.state === state : !selected.state && !selected.status;
    const properties = {
      href: withFilters(route, { state, status: null }),
      class: state && toneOf(state),
      "aria-current": isCurrent ? "true" : null,
    };
    return h(
      "a",
      properties,
      state && icon(toneOf(state)),
      state ? capitalize(stateLabel(state)) : "All",
      total !== null && [" ", h(total ? "span.count" : "span.count.zero", {}, digits(total))],
    );
  };
  return h("nav.tabs", { "aria-label": "State" }, tab(null), STATES.map(tab));
}

/**
 * @param {Route} route
 * @param {string[]} queueNames
 * @param {Record<string, string>} columnOrders
 */
export function filterControls(route, queueNames, columnOrders) {
  const { query } = route;
  /** @type {(name: string) => (value: string) => void} */
  const setFilter = (name) => (value) => {
    location.hash = withFilters(route, { [name]: value });
  };
  const queue = query.get("queue") ?? "";
  const queues = [...queueNames.slice(0, MAX_QUEUE_OPTIONS), queue].filter(Boolean).map((name) => [name, name]);
  const includesArchived = Boolean(query.get("archived")) || impliesArchived(query);
  const archived = h("input", {
    type: "checkbox",
    checked: includesArchived,
    disabled: impliesArchived(query),
    onchange: () => setFilter("archived")(includesArchived ? "" : "true"),
  });
  return [
    query.get("group") && select("Batches", MEMBERS, membersOf(query), setFilter("members")),
    select("Queue", { "": "All queues", ...Object.fromEntries(queues) }, queue, setFilter("queue")),
    timeSelect(route, "Any time"),
    select("Order", { ...SORT_ORDERS, ...columnOrders }, query.get("sort") ?? "", setFilter("sort")),
    h("label.archived", {}, archived, "Archived"),
    filterChips(route),
  ];
}

/**
 * Shows the filters that have no control of their own. Selecting a chip removes its filter.
 * @param {Route} route
 */
function filterChips(route) {
  const { state } = stateSelectionOf(route.query);
  const hasTab = STATES.some((name) => name === state);
  return ["state", "status", "group", "worker", "name", "tenant", "index", "ids", "filter", "q"].map((name) => {
    const value = route.query.get(name);
    if (!value || (hasTab && (name === "state" || name === "status"))) return null;
    const cause = route.query.get("cause") ?? value;
    const label =
      { q: value, filter: cause, ids: count(value.split(",").length, "selected job") }[name] ?? `${name}: ${value}`;
    const properties = {
      href: withFilters(route, { [name]: null, ...DEPENDENT_PARAMS[name] }),
      "aria-label": `${label} (remove filter)`,
      "data-key": name,
    };
    return h("a.chip", properties, h("span.truncate", {}, label), icon("close"));
  });
}
