// The Jobs view: a filtered list of jobs, and optionally one job in a panel next to the list.

import { ask, Refusal } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { button, emptyState, pageHeader } from "../shared/controls.js";
import { count, digits, firstCommand, h, refreshSoon } from "../shared/dom.js";
import { groupCard, loadGroup } from "../groups/group-progress.js";
import { latest } from "../shared/health.js";
import { listButtons, rowButtons } from "./job-actions.js";
import { filterControls, stateTabs } from "./job-filters.js";
import { JobList, PAGE_ROWS } from "./job-list.js";
import { JobPanel } from "../job-panel/job-panel.js";
import { totalCounts } from "../shared/job-state.js";
import { handleTableKey, JobTable } from "./job-table.js";
import { atTime, ranged } from "../shared/range.js";
import { render } from "../shared/render.js";
import { href, queryString, withFilters } from "../shared/routes.js";
import { newJob } from "./submit.js";
import { downloadCsv } from "./sweep-export.js";
import { SweepColumns } from "./sweep-results.js";
import { MAX_SORTED_JOBS } from "./sweep-values.js";

/** The server counts jobs by queue and state, so the tabs have no counts if the URL has any other parameter. */
const COUNTED_PARAMS = ["queue", "state", "status", "sort", "after"];

/** @implements {View} */
export class JobsView {
  /** @type {Route} */
  #route = { path: ["jobs"], query: new URLSearchParams() };
  #list = new JobList(this.#route.query);
  #table = new JobTable(() => this.#render());
  /** @type {JobPanel | null} */
  #panel = null;
  /** @type {QueryCache<Group | null>} */
  #groupCache = new QueryCache();
  /** @type {Group | null} */
  #group = null;
  /** @type {Queue[] | null} */
  #queues = null;
  #searchError = "";
  #content = h("div.list-content");
  #pane = h("div.list", {}, pageHeader("Jobs", h("span.primary-action", {}, newJob())), this.#content);
  node = h("div.jobs", {}, this.#pane);

  /** @param {Route} route */
  route(route) {
    const previous = this.#route.query;
    this.#route = route;
    if (differs(previous, route.query, ["after"])) this.#table.clearSelection();
    if (previous.get("group") !== route.query.get("group")) this.#group = null;
    if (differs(previous, route.query, [])) this.#reload();
    this.#open(/^\d+$/.test(route.path[1] ?? "") ? Number(route.path[1]) : null);
    this.#render();
  }

  async refresh() {
    await Promise.all([this.#refreshList(), this.#refreshQueues(), this.#panel?.refresh()]);
  }

  /** @param {KeyboardEvent} event */
  key(event) {
    if (event.key === "Escape" && this.#panel) location.hash = href("jobs", Object.fromEntries(this.#route.query));
    else handleTableKey(this.#content, event.key);
  }

  #reload() {
    this.#list = new JobList(this.#route.query);
    this.#searchError = "";
    this.#pane.scrollTop = 0;
  }

  /** @param {number | null} id */
  #open(id) {
    if (id === (this.#panel?.id ?? null)) return;
    if (this.#panel?.node.contains(document.activeElement))
      this.#content.querySelector("tr.open")?.querySelector("a")?.focus({ preventScroll: true });
    this.#panel?.node.remove();
    this.#panel = id === null ? null : new JobPanel(id);
    this.node.classList.toggle("split", id !== null);
    if (!this.#panel) return;
    this.node.append(this.#panel.node);
    // The panel follows every row in the tab order, and covers the list on a narrow screen.
    this.#panel.node.focus({ preventScroll: true });
  }

  async #refreshList() {
    const list = this.#list;
    try {
      await list.refresh(() => this.#isFrozen());
    } catch (error) {
      if (!(error instanceof Refusal && error.code === "invalid")) throw error;
      if (list === this.#list) this.#searchError = error.message;
    }
    this.#render();
    if (!list.isLoaded) return;
    await Promise.all([this.#table.refreshDetails(list.rows), this.#refreshGroup()]);
    this.#render();
  }

  async #refreshGroup() {
    const name = this.#route.query.get("group");
    if (!name) return;
    const group = await this.#groupCache.get(name, () => loadGroup(name));
    if (name === this.#route.query.get("group")) this.#group = group;
  }

  async #refreshQueues() {
    if (latest.isBarred) return;
    // The list of jobs is usable even if the token cannot read the queues.
    const list = await /** @type {Promise<QueueList>} */ (ask("/v1/queues")).catch(() => null);
    this.#queues = list?.queues ?? null;
    this.#render();
  }

  #counts() {
    const { query } = this.#route;
    if (!this.#queues || queryWithout(query, COUNTED_PARAMS)) return null;
    const selected = query.get("queue");
    return totalCounts(this.#queues.filter(({ name }) => !selected || name === selected));
  }

  #isFrozen() {
    const isInUse = this.#content.querySelector("tbody:hover, tbody :focus") !== null;
    return isInUse || this.#table.selected.size > 0 || this.#panel !== null || this.#pane.scrollTop > 5;
  }

  #showCurrentJobs() {
    this.#table.clearSelection();
    this.#reload();
    this.#render();
    refreshSoon();
  }

  #render() {
    const { rows, newJobs, selection } = this.#list;
    const sweep = new SweepColumns(rows, this.#route);
    const download = () => downloadCsv(selection, this.#route.query.get("sort"));
    const timeColumn = ranged(this.#route.query) ? "Finished" : "Submitted";
    const newJobsLabel = newJobs >= PAGE_ROWS ? `${PAGE_ROWS}+ new jobs` : count(newJobs, "new job");
    const showNew =
      newJobs > 0 &&
      h("button.quiet.new-jobs", { type: "button", onclick: () => this.#showCurrentJobs() }, `Show ${newJobsLabel}`);
    render(
      this.#content,
      // The card counts the current batch, and must not stand above other jobs.
      selection.members === "batch" && this.#group && groupCard(this.#group),
      h(
        "section.card",
        { "aria-label": "List of jobs", "data-key": "list of jobs" },
        stateTabs(this.#route, this.#counts()),
        h(
          "div.filters",
          {},
          filterControls(this.#route, this.#queues?.map(({ name }) => name) ?? [], sweep.orders()),
          sweep.columns.length > 0 && button("Download CSV", download),
          showNew,
        ),
        rows.length > 0
          ? [this.#table.build(rows, { openId: this.#panel?.id, timeColumn, sweep }), this.#footer()]
          : h("div", { role: "status" }, this.#emptyState()),
      ),
      this.#table.selected.size > 0 && this.#selectionBar(),
    );
  }

  #footer() {
    const { next, selection } = this.#list;
    const goBack = async () => {
      location.hash = withFilters(this.#route, { after: await this.#list.previousCursor() });
    };
    const selectsFinished = /succe|failed|error|canceled/.test(selection.state ?? selection.status ?? "succeeded");
    const mayOmitJobs = !next && !selection.archived && selectsFinished;
    return h(
      "footer.pagination",
      {},
      mayOmitJobs &&
        h(
          "span.dim",
          {},
          "Archived jobs are hidden. ",
          h("a", { href: withFilters(this.#route, { archived: true }) }, "Show archived jobs"),
        ),
      h(
        "div.actions",
        {},
        this.#route.query.has("after") && button("Previous", goBack),
        next && h("a.button", { href: withFilters(this.#route, { after: next }) }, "Next"),
      ),
    );
  }

  #emptyState() {
    const { next, isLoaded, archivedMatches } = this.#list;
    const { query } = this.#route;
    /** @type {(url: string, label: string) => HTMLElement} */
    const link = (url, label) => h("a.button", { href: url }, label);
    if (this.#searchError) return emptyState("warning", "Invalid search", h("p", {}, this.#searchError));
    if (!isLoaded) return h("p.loading", {}, "Searching…");
    if (this.#list.isTooLongToSort) {
      const hint = h("p", {}, "Narrow the search, or use ", h("code", {}, "raftq list --sort"), ".");
      return emptyState("warning", `Cannot sort more than ${count(MAX_SORTED_JOBS, "job")}`, hint);
    }
    if (next)
      return emptyState(
        "search",
        `No matches up to job ${next}`,
        link(withFilters(this.#route, { after: next }), "Continue searching"),
      );
    if (archivedMatches > 0) {
      const amount =
        archivedMatches > PAGE_ROWS
          ? `More than ${PAGE_ROWS} archived jobs match`
          : count(archivedMatches, "archived job matches", "archived jobs match");
      return emptyState("archive", amount, link(withFilters(this.#route, { archived: true }), "Show archived jobs"));
    }
    if (ranged(query))
      return emptyState(
        "search",
        "No matching jobs",
        link(href("jobs", Object.fromEntries(atTime(query, {}))), "Search at any time"),
      );
    if (this.#list.selection.members === "batch") {
      const allBatches = link(withFilters(this.#route, { members: "current" }), "Show all batches");
      return emptyState("search", "No matching jobs in the current batch", allBatches);
    }
    if (query.size > 0) return emptyState("search", "No matching jobs", link("#/jobs", "Show all jobs"));
    return emptyState(
      "jobs",
      "No jobs yet",
      h("p", {}, "Submit your first job from a terminal:"),
      firstCommand("submit --follow echo hello"),
    );
  }

  #selectionBar() {
    const { selected, selectsAllMatching } = this.#table;
    const { rows, next, selection } = this.#list;
    const hasOtherPages = (next !== null || this.#route.query.has("after")) && !selection.ids;
    const canExtend = hasOtherPages && !selectsAllMatching && rows.every((job) => selected.has(job.id));
    const extend = () => {
      this.#table.selectsAllMatching = true;
      this.#render();
    };
    const onConfirmed = () => this.#showCurrentJobs();

    return h(
      "div.selection-bar",
      { role: "group", "aria-label": "Selected jobs", "data-key": "selected jobs" },
      h("b", {}, selectsAllMatching ? "All matching jobs selected" : `${digits(selected.size)} selected`),
      canExtend && button("Select all matching", extend, { kind: "quiet" }),
      button("Clear", () => this.#table.setSelected([...selected.values()], false), { kind: "quiet" }),
      h(
        "div.actions",
        {},
        selectsAllMatching ? listButtons(selection, onConfirmed) : rowButtons([...selected.values()], onConfirmed),
      ),
    );
  }
}

/**
 * @param {URLSearchParams} query
 * @param {string[]} ignored
 */
function queryWithout(query, ignored) {
  return queryString(Object.fromEntries([...query].filter(([name]) => !ignored.includes(name)).sort()));
}

/**
 * @param {URLSearchParams} a
 * @param {URLSearchParams} b
 * @param {string[]} ignored
 */
function differs(a, b, ignored) {
  return queryWithout(a, ignored) !== queryWithout(b, ignored);
}
