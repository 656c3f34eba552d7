// The status tabs and filters above the job list.

import { capitalize, select } from "./controls.js";
import { count, digits, h } from "./dom.js";
import { icon } from "./icons.js";
import { parseStatus, STATUS_NAMES, STATUSES, sum } from "./job-status.js";
import { withFilters } from "./routes.js";
import { impliesArchived } from "./search-query.js";
import { timeSelect } from "./time-select.js";

const SORT_ORDERS = { "": "Newest first", oldest: "Oldest first", next: "Next to run first" };

/** With more queues, the user selects a queue in the search box instead. */
const MAX_QUEUE_OPTIONS = 200;

/**
 * @param {Route} route
 * @param {import("./job-counts.js").JobCounts | null} jobCounts
 */
export function statusTabs(route, jobCounts) {
  const value = route.query.get("status");
  /** @type {(status: Status | null) => HTMLElement} */
  const tab = (status) => {
    const statuses = status ? [status] : STATUS_NAMES;
    const total = jobCounts && sum(statuses.map((name) => jobCounts.counts[name]));
    const suffix = statuses.some((name) => jobCounts?.partial.has(name)) ? "+" : "";
    const isCurrent = status ? parseStatus(value) === status : !value;
    return h(
      "a",
      { href: withFilters(route, { status }), class: status, "aria-current": isCurrent ? "true" : null },
      status && icon(status),
      status ? capitalize(STATUSES[status].label) : "All",
      " ",
      h(total ? "span.count" : "span.count.zero", {}, total === null ? "–" : digits(total) + suffix),
    );
  };
  return h("nav.tabs", { "aria-label": "Status" }, tab(null), STATUS_NAMES.map(tab));
}

/**
 * @param {Route} route
 * @param {string[]} queueNames
 */
export function filterControls(route, queueNames) {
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
    select("Queue", { "": "All queues", ...Object.fromEntries(queues) }, queue, setFilter("queue")),
    timeSelect(route, "Any time"),
    select("Order", SORT_ORDERS, query.get("sort") ?? "", setFilter("sort")),
    h("label.archived", {}, archived, "Archived"),
    filterChips(route),
  ];
}

/**
 * Shows the filters that have no control of their own. Selecting a chip removes its filter.
 * @param {Route} route
 */
function filterChips(route) {
  return ["status", "group", "worker", "name", "tenant", "ids", "q"].map((name) => {
    const value = route.query.get(name);
    if (!value || (name === "status" && parseStatus(value))) return null;
    const label = { q: value, ids: count(value.split(",").length, "selected job") }[name] ?? `${name}: ${value}`;
    const properties = {
      href: withFilters(route, { [name]: null }),
      "aria-label": `${label} (remove filter)`,
      "data-key": name,
    };
    return h("a.chip", properties, h("span.truncate", {}, label), icon("close"));
  });
}
