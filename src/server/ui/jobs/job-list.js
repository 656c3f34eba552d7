// One page of the job list. Rows stay in place while the user works with them, even if the search results change.

import { QueryCache } from "../shared/cache.js";
import { BRIEF_FIELDS, fetchWithReplaced, idsOf, scanJobs } from "../shared/job-queries.js";
import { endOf } from "../shared/range.js";
import { selectionOf } from "./search-query.js";
import { loadPreviews, MAX_SORTED_JOBS, previewsOf, sortedColumn, sortRows } from "./sweep-values.js";

export const PAGE_ROWS = 50;

/** After this time, the list shows what it has found and offers to continue the search. */
const SEARCH_MS = 4000;

/** These fields have a bounded size. `ops` would include each job's payload and output. */
const ROW_FIELDS = `${BRIEF_FIELDS},title,index,timeout_s,max_ram_mb,groups,received_at,started_at,run_started_at,run_ms,peak_ram_mb,ended_at,changed_at,exit_code,error_line,signal,failed_at,wait_reasons,reasons,max_fails,tenant,resources,progress,worker,lease_phase`;

/** @type {Record<string, string>} The API's `order` for each `sort` parameter. */
const ORDERS = { oldest: "id", next: "priority" };

export class JobList {
  /** @type {Job[]} */
  rows = [];
  /** @type {string | null} */
  next = null;
  /** The number of matching jobs that are not shown yet, because the rows are frozen. */
  newJobs = 0;
  /** If no job matches, the number of archived jobs that match, up to one more than a page. */
  archivedMatches = 0;
  isLoaded = false;
  isTooLongToSort = false;
  /** @type {QueryCache<JobPage>} */
  #matches = new QueryCache();
  #query;

  /** @param {URLSearchParams} query */
  constructor(query) {
    this.#query = query;
    this.selection = selectionOf(query);
    this.order = ORDERS[query.get("sort") ?? ""] ?? "newest";
  }

  /** @param {() => boolean} isFrozen Whether the user is pointing at, reading or selecting rows. */
  async refresh(isFrozen) {
    const page = await this.#matches.get("", () => this.#search());
    const keepsRows = this.rows.length > 0 && isFrozen();
    const rows = await this.#load(keepsRows ? this.rows : page.jobs);
    const shown = new Set(idsOf(this.rows));
    // The user can start to interact while the rows are loading.
    if (this.rows.length > 0 && (keepsRows || isFrozen())) {
      const updated = new Map(rows.map((job) => [job.id, job]));
      this.rows = this.rows.map((job) => updated.get(job.id) ?? job);
      this.newJobs = page.jobs.filter((job) => !shown.has(job.id)).length;
      return;
    }
    Object.assign(this, { rows, next: page.next, newJobs: 0, isLoaded: true });
  }

  /** Returns the `after` parameter of the previous page, or `null` for the first page. */
  async previousCursor() {
    if (this.order === "priority") return null;
    if (sortedColumn(this.#query.get("sort"))) return Math.max(0, Number(this.#query.get("after")) - PAGE_ROWS) || null;
    const [order, step] = this.order === "newest" ? ["id", 1] : ["newest", -1];
    const after = this.rows[0]?.id ?? Number(this.#query.get("after")) - step;
    // One additional job reveals whether the previous page is the first page.
    const { jobs, next } = await scanJobs(
      { ...this.selection, order, after, fields: "id" },
      { maxJobs: PAGE_ROWS + 1, maxMs: SEARCH_MS },
    );
    const first = jobs.length > PAGE_ROWS || next ? jobs.slice(0, PAGE_ROWS).at(-1) : undefined;
    return first ? first.id + step : null;
  }

  async #search() {
    const sort = this.#query.get("sort");
    if (sort && sortedColumn(sort)) return this.#searchSorted(sort);
    if (this.selection.ids) return scanJobs({ ...this.selection, fields: "id" });
    const after = this.#query.get("after") ?? (this.order === "newest" ? await endOf(this.#query) : null);
    const params = { ...this.selection, order: this.order, after, fields: "id" };
    const page = await scanJobs(params, { maxJobs: PAGE_ROWS, maxMs: SEARCH_MS });
    if (page.jobs.length === 0 && !page.next && !this.selection.archived) {
      const archived = await scanJobs({ ...params, archived: true }, { maxJobs: PAGE_ROWS + 1, maxMs: SEARCH_MS });
      this.archivedMatches = archived.jobs.length;
    }
    return page;
  }

  /**
   * The cursor of a sorted list is the number of preceding rows.
   * @param {string} sort
   * @returns {Promise<JobPage>}
   */
  async #searchSorted(sort) {
    const { jobs } = await scanJobs({ ...this.selection, fields: "id,changed_at" }, { maxJobs: MAX_SORTED_JOBS + 1 });
    this.isTooLongToSort = jobs.length > MAX_SORTED_JOBS;
    if (this.isTooLongToSort) return { jobs: [], next: null };

    await loadPreviews(jobs);
    const sorted = sortRows(jobs, sort, (job, column) => previewsOf(job).get(column)?.text);
    const end = Number(this.#query.get("after")) + PAGE_ROWS;
    return { jobs: sorted.slice(end - PAGE_ROWS, end), next: end < sorted.length ? String(end) : null };
  }

  /**
   * Reads the current state of the jobs. A row whose job was deleted remains, marked as missing.
   * @param {Job[]} jobs
   * @returns {Promise<Job[]>}
   */
  async #load(jobs) {
    const rows = await fetchWithReplaced(idsOf(jobs), ROW_FIELDS, this.selection.group);
    const byId = new Map(rows.map((job) => [job.id, job]));
    return jobs.flatMap((job) => byId.get(job.id) ?? (job.state ? { ...job, missing: true } : []));
  }
}
