// Selects the view for the URL and refreshes that view periodically.
//
// A view lives as long as the first segment of the URL stays the same, so the job list keeps its scroll position while
// the user opens and closes jobs. A detail page, such as a queue's page, is a view of its own.

import { isOutage, Refusal } from "./shared/api.js";
import { CLUSTER_INTERVAL_MS, clusterView } from "./cluster/cluster-view.js";
import { elementById, showError } from "./shared/controls.js";
import { h } from "./shared/dom.js";
import { groupsView } from "./groups/groups-view.js";
import { renderHealth } from "./shell/health-banner.js";
import { health, latest } from "./shared/health.js";
import { icon } from "./shared/icons.js";
import { JobsView } from "./jobs/jobs-view.js";
import { OverviewView } from "./overview/overview-view.js";
import { queuePage } from "./queues/queue-page.js";
import { queuesView } from "./queues/queues-view.js";
import { timeOf } from "./shared/range.js";
import { render } from "./shared/render.js";
import { currentRoute, href } from "./shared/routes.js";
import { schedulePage } from "./schedules/schedule-page.js";
import { schedulesView } from "./schedules/schedules-view.js";
import { SearchBox } from "./shell/search-box.js";
import { ignoreDoubleClicks } from "./shell/double-click.js";
import { finishPendingLogout, isLocked, refreshSession, showLogin } from "./shell/session.js";
import { installThemeSwitch } from "./shell/theme.js";
import { workersView } from "./workers/workers-view.js";

const VIEW_INTERVAL_MS = 2000;
const HEALTH_INTERVAL_MS = 4000;
const SESSION_INTERVAL_MS = 20_000;

/**
 * @typedef {object} Page
 * @property {string} path
 * @property {string} title
 * @property {import("./shared/icons.js").IconName} icon
 * @property {() => View} create
 * @property {(name: string) => View} [createDetail] Creates the view for `#/PATH/NAME`.
 * @property {number} [intervalMs] How often to refresh the view, if not at the usual interval.
 */

/** @type {Page[]} */
const PAGES = [
  { path: "", title: "Overview", icon: "overview", create: () => new OverviewView() },
  { path: "jobs", title: "Jobs", icon: "jobs", create: () => new JobsView() },
  { path: "queues", title: "Queues", icon: "queues", create: queuesView, createDetail: queuePage },
  { path: "groups", title: "Groups", icon: "groups", create: groupsView },
  { path: "schedules", title: "Schedules", icon: "schedules", create: schedulesView, createDetail: schedulePage },
  { path: "workers", title: "Workers", icon: "workers", create: workersView },
  { path: "cluster", title: "Cluster", icon: "cluster", create: clusterView, intervalMs: CLUSTER_INTERVAL_MS },
];

const main = elementById("main");
const staleWarning = h("p.stale", { role: "status", hidden: true });
const loading = h("p.loading", { role: "status" }, "Loading…");
const search = new SearchBox(elementById("search"));

/**
 * @typedef {object} OpenView
 * @property {string} key Identifies the view. A URL with another key replaces it.
 * @property {View} view
 * @property {number} intervalMs
 * @property {"idle" | "running" | "repeat"} refreshState `repeat` requests another refresh after the running one.
 * @property {boolean} isForbidden Stops the periodic refresh, which would only repeat the denied requests.
 */

/** @type {OpenView | null} */
let current = null;

function navigate() {
  // A dialog belongs to the view that opened it, except for the login screen.
  for (const dialog of document.querySelectorAll("dialog")) if (!dialog.matches(".login")) dialog.close();
  const route = currentRoute();
  const page = PAGES.find(({ path }) => path === route.path[0]) ?? PAGES[0];
  const name = (page.createDetail && route.path[1]) ?? "";
  const key = `${page.path}/${name}`;
  if (key !== current?.key) {
    const view = name && page.createDetail ? page.createDetail(name) : page.create();
    const intervalMs = page.intervalMs ?? VIEW_INTERVAL_MS;
    current = { key, view, intervalMs, refreshState: "idle", isForbidden: false };
    // A partially loaded view would move under the pointer. The job list has its own loading state.
    current.view.node.hidden = page.path !== "jobs";
    loading.hidden = !current.view.node.hidden;
    staleWarning.hidden = true;
    main.replaceChildren(staleWarning, loading, current.view.node);
    main.scrollTop = 0;
    showError(null);
  }
  renderNavigation(page.path, route);
  renderHealth();
  document.title = [route.path[1], page.title, "raftq"].filter(Boolean).join(" · ");
  search.route(route);
  current.view.route?.(route);
  refresh();
}

/**
 * @param {string} currentPath
 * @param {Route} route
 */
function renderNavigation(currentPath, route) {
  const links = PAGES.map((page) => {
    // The Overview and Jobs views share the time range.
    const params = ["", "jobs"].includes(page.path) ? timeOf(route.query) : {};
    const properties = {
      href: href(page.path, params),
      title: page.title,
      "aria-current": page.path === currentPath ? "page" : null,
    };
    return h("a", properties, icon(page.icon), h("span", {}, page.title));
  });
  render(elementById("views"), links);
}

async function refresh() {
  const target = current;
  if (!target) return;
  if (target.refreshState !== "idle") {
    target.refreshState = "repeat";
    return;
  }
  target.refreshState = "running";
  try {
    await target.view.refresh();
    target.isForbidden = false;
    target.view.node.hidden = false;
    if (target === current) staleWarning.hidden = loading.hidden = true;
  } catch (error) {
    target.isForbidden = error instanceof Refusal && error.code === "forbidden";
    if (target === current) showRefreshError(error);
  }
  const repeats = /** @type {string} */ (target.refreshState) === "repeat";
  target.refreshState = "idle";
  if (repeats && target === current) await refresh();
}

/** @param {unknown} error */
function showRefreshError(error) {
  if (!(isOutage(error) || error instanceof Refusal)) console.error(error);
  const code = error instanceof Refusal ? error.code : undefined;
  const message = error instanceof Error ? error.message : String(error);
  loading.hidden = true;
  // The login screen already explains a missing token, and the health banner an outage.
  staleWarning.hidden = code === "unauthorized" || (isOutage(error) && Boolean(latest.isOffline));
  if (isOutage(error) && !latest.isOffline) health();
  if (code === "forbidden")
    render(
      staleWarning,
      `Your token does not allow this view: ${message}. `,
      h("a", { href: "#/jobs" }, "See your jobs"),
    );
  else render(staleWarning, `Cannot refresh this view: ${message}. The data below may be out of date.`);
}

/**
 * @param {() => number} intervalMs
 * @param {() => unknown} task
 */
function repeat(intervalMs, task) {
  setTimeout(async () => {
    if (!document.hidden && !isLocked()) await task();
    repeat(intervalMs, task);
  }, intervalMs());
}

/** @param {KeyboardEvent} event */
function handleKey(event) {
  const { target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
  if (target instanceof HTMLElement && target.matches("input:not([type=checkbox]), select, textarea")) {
    if (event.key === "Escape") target.blur();
  } else if (event.key === "/") {
    event.preventDefault();
    search.focus();
  } else {
    current?.view.key?.(event);
  }
}

// Following the link would change the URL's fragment, which selects the view.
elementById("skip").onclick = (event) => {
  event.preventDefault();
  main.focus();
};
addEventListener("keydown", handleKey);
addEventListener("hashchange", navigate);
addEventListener("refresh", refresh);
addEventListener("health", () => {
  renderHealth();
  if (latest.isOffline) staleWarning.hidden = true;
});
addEventListener("unauthorized", (event) => showLogin(/** @type {CustomEvent} */ (event).detail));
// Views apply the permissions when they create their controls.
addEventListener("permissions", () => {
  current = null;
  navigate();
  health();
});
addEventListener("visibilitychange", () => document.hidden || refresh());

await finishPendingLogout();
ignoreDoubleClicks();
installThemeSwitch(elementById("theme"));
navigate();
health();
refreshSession();
repeat(() => SESSION_INTERVAL_MS, refreshSession);
repeat(
  () => HEALTH_INTERVAL_MS,
  () => latest.isBarred || health(),
);
repeat(
  () => current?.intervalMs ?? VIEW_INTERVAL_MS,
  () => current?.isForbidden || refresh(),
);
