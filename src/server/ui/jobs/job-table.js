// The table of jobs, and the selection for bulk actions.

import { h, when } from "../shared/dom.js";
import { jobDetails, jobTitle } from "./job-row.js";
import { jobBadge } from "../shared/job-state.js";
import { isCommand } from "../shared/job-text.js";
import { styled } from "../shared/render.js";
import { href, jobHref } from "../shared/routes.js";
import { canBeInSweep } from "./sweep-results.js";
import { loadPreviews } from "./sweep-values.js";
import { limitsOf, liveMemory, memoryTaken, runTime } from "../shared/usage.js";
import { QueuePositions } from "../shared/wait-estimate.js";
import { fetchWorkerWarnings } from "../workers/worker-status.js";

/** @typedef {import("./sweep-results.js").SweepColumns} SweepColumns */

export class JobTable {
  /** Whether the user has extended the selection to every job that matches the list's filters. */
  selectsAllMatching = false;
  /** @type {Map<number, Job>} The selection can include jobs on other pages. */
  selected = new Map();
  /** @type {Job[]} */
  #rows = [];
  /** @type {number | null} The start of a Shift-click range. */
  #anchorId = null;
  #positions = new QueuePositions();
  #memory = liveMemory();
  #hasMemoryColumn = true;
  /** @type {Map<string | null, string>} */
  #workerWarnings = new Map();
  #onSelect;

  /** @param {() => void} onSelect */
  constructor(onSelect) {
    this.#onSelect = onSelect;
  }

  /**
   * Reads supplementary details. The table is usable without them, so failures are ignored.
   * @param {Job[]} rows
   */
  async refreshDetails(rows) {
    await Promise.allSettled([
      this.#positions.refresh(rows),
      this.#memory.refresh(rows),
      loadPreviews(rows.filter(canBeInSweep)),
    ]);
    this.#workerWarnings = await fetchWorkerWarnings(rows);
  }

  /**
   * @param {Job[]} rows
   * @param {{ openId: number | undefined, timeColumn: "Submitted" | "Finished", sweep: SweepColumns }} options
   */
  build(rows, { openId, timeColumn, sweep }) {
    this.#rows = rows;
    // Only the workers that run commands measure memory, unless an application reports it.
    this.#hasMemoryColumn = rows.some((job) => isCommand(job.kind) || Boolean(job.peak_ram_mb));
    for (const job of rows) if (this.selectsAllMatching || this.selected.has(job.id)) this.selected.set(job.id, job);
    const isAllSelected = rows.every((job) => this.selected.has(job.id));
    const selectAll = h("input", {
      type: "checkbox",
      "aria-label": "Select all on this page",
      checked: isAllSelected,
      onclick: () => this.setSelected(rows, !isAllSelected),
    });
    /** @type {(name: string, title: Content) => HTMLElement} */
    const header = (name, title) => h(`th.${name}`, { scope: "col" }, title);
    const headers = [
      header("check", [selectAll, h("span.visually-hidden", {}, "Select")]),
      header("id", "ID"),
      header("status", "State"),
      header("job", "Job"),
      sweep.headers(),
      header("queue", "Queue"),
      header("timing", "Run time"),
      this.#hasMemoryColumn && header("memory", "Memory"),
      header("time", timeColumn),
    ];
    const body = rows.map((job) =>
      this.#row(
        job,
        job.id === openId,
        timeColumn === "Submitted" ? job.received_at : (job.ended_at ?? job.failed_at ?? job.changed_at),
        sweep,
      ),
    );
    const table = h(
      sweep.columns.length > 0 ? "table.job-table.sweep" : "table.job-table",
      { "aria-label": "Jobs" },
      h("thead", {}, h("tr", {}, headers)),
      h("tbody", {}, body),
    );
    const idDigits = Math.max(4, ...rows.map((job) => String(job.id).length));
    return h("div.job-rows", {}, styled(table, { "--id-digits": idDigits, "--sweep-columns": sweep.columns.length }));
  }

  clearSelection() {
    this.selectsAllMatching = false;
    this.selected.clear();
  }

  /**
   * @param {Job[]} jobs
   * @param {boolean} isSelected
   */
  setSelected(jobs, isSelected) {
    this.selectsAllMatching = false;
    for (const job of jobs) {
      if (isSelected) this.selected.set(job.id, job);
      else this.selected.delete(job.id);
    }
    this.#onSelect();
  }

  /**
   * @param {Job} job
   * @param {MouseEvent} event
   */
  #toggle(job, event) {
    const [start, end] = [this.#anchorId, job.id]
      .map((id) => this.#rows.findIndex((row) => row.id === id))
      .sort((a, b) => a - b);
    this.#anchorId = job.id;
    this.setSelected(
      event.shiftKey && start >= 0 ? this.#rows.slice(start, end + 1) : [job],
      !this.selected.has(job.id),
    );
  }

  /**
   * @param {Job} job
   * @param {boolean} isOpen
   * @param {number} time
   * @param {SweepColumns} sweep
   */
  #row(job, isOpen, time, sweep) {
    const limits = limitsOf(job);
    const details = jobDetails(job, {
      position: this.#positions.describe(job),
      workerWarning: this.#workerWarnings.get(job.worker),
    });
    const checkbox = h("input", {
      type: "checkbox",
      "aria-label": `Select job ${job.id}`,
      checked: this.selected.has(job.id),
      onclick: (/** @type {MouseEvent} */ event) => this.#toggle(job, event),
    });
    /** @param {MouseEvent & { target: Element }} event */
    const onclick = (event) => {
      if (!event.target.closest("a, input, .check") && !String(getSelection())) location.hash = jobHref(job.id);
    };
    return h(
      isOpen ? "tr.open" : "tr",
      { "data-key": job.id, onclick },
      h("td.check", {}, checkbox),
      h("td.id", {}, h("a", { href: jobHref(job.id), "aria-current": isOpen ? "true" : null }, String(job.id))),
      h("td.status", {}, jobBadge(job)),
      h(
        "td.job",
        {},
        h(
          "div.job-title",
          {},
          job.isReplaced && h("span.badge.canceled", {}, "replaced"),
          h("span.truncate", {}, jobTitle(job)),
          job.groups
            .slice(0, 2)
            .map((group) => h("a.tag", { href: href("jobs", { group }), title: `Group ${group}` }, group)),
        ),
        h("div.details.truncate", {}, details, sweep.summary(job)),
      ),
      sweep.cells(job),
      h("td.queue", {}, job.queue),
      h("td.timing", {}, runTime(job, limits)),
      this.#hasMemoryColumn && h("td.memory", {}, memoryTaken(job, limits, this.#memory.of(job))),
      h("td.time", {}, when(time)),
    );
  }
}

/**
 * Handles the `j`, `k` and `x` keys.
 * @param {HTMLElement} container
 * @param {string} key
 */
export function handleTableKey(container, key) {
  const rows = [...container.querySelectorAll("tbody tr")];
  const focused = rows.findIndex((row) => row.contains(document.activeElement));
  const index = focused >= 0 ? focused : rows.findIndex((row) => row.matches(".open"));
  if (key === "j") rows[Math.min(index + 1, rows.length - 1)]?.querySelector("a")?.focus();
  if (key === "k") rows[Math.max(index - 1, 0)]?.querySelector("a")?.focus();
  if (key === "x") rows[focused]?.querySelector("input")?.click();
}
