// The Schedules view: when each schedule is due, and how its recent runs went.

import { ask } from "../shared/api.js";
import { button, capitalize, emptyState, pageHeader, searchField } from "../shared/controls.js";
import { digits, firstCommand, h, when } from "../shared/dom.js";
import { render } from "../shared/render.js";
import { newScheduleButton, runAndPauseButtons, scheduleHref } from "./schedule-actions.js";
import { loadRuns, runBars, runSummary, skipNotice } from "./schedule-runs.js";
import { describeTiming } from "./schedule-timing.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Schedule} Schedule */
/** @typedef {import("./schedule-runs.js").Run} Run */

/** The runs of this many schedules fit in one request. */
const PAGE_SIZE = 50;

/** @returns {View} */
export function schedulesView() {
  const node = h("div.page.schedules-view");
  /** @type {Schedule[]} */
  let schedules = [];
  /** @type {(schedule: Schedule) => Run[] | null} */
  let runsOf = () => null;
  let search = "";
  let maxShown = PAGE_SIZE;

  // The order is by name, because rows that are ordered by their next run would move under the pointer.
  function matching() {
    return schedules.filter(({ name }) => name.toLowerCase().includes(search.trim().toLowerCase()));
  }

  function draw() {
    const matches = matching();
    const onSearch = (/** @type {string} */ text) => {
      search = text;
      draw();
    };
    const showMore = () => {
      maxShown += PAGE_SIZE;
      return refresh();
    };
    const rows = matches.slice(0, maxShown).map((schedule) => scheduleRow(schedule, runsOf(schedule)));
    render(
      node,
      pageHeader(
        "Schedules",
        (search || schedules.length > 0) && searchField("Find a schedule", onSearch),
        newScheduleButton(),
      ),
      h(
        "div.card",
        {},
        rows.length > 0 ? h("ul.rows.schedules", {}, rows) : noSchedules(schedules.length > 0),
        matches.length > rows.length &&
          h(
            "footer",
            {},
            h("span.dim", {}, `Showing ${digits(rows.length)} of ${digits(matches.length)} schedules.`),
            button("Show more", showMore),
          ),
      ),
    );
  }

  async function refresh() {
    ({ schedules } = /** @type {{ schedules: Schedule[] }} */ (await ask("/v1/schedules")));
    const shown = matching().slice(0, maxShown);
    const lookUp = await loadRuns(shown);
    const names = new Set(shown.map(({ name }) => name));
    runsOf = (schedule) => (names.has(schedule.name) ? lookUp(schedule) : null);
    draw();
  }

  return { node, refresh };
}

/** @param {boolean} isFiltered */
function noSchedules(isFiltered) {
  if (isFiltered) return emptyState("search", "No matching schedules");
  return emptyState(
    "schedules",
    "No schedules yet",
    h("p", {}, "A schedule submits a job at regular times. Create one here, or in a terminal:"),
    firstCommand("schedule create nightly --cron '30 2 * * *' --time-zone UTC -- ./extract"),
  );
}

/**
 * @param {Schedule} schedule
 * @param {Run[] | null} runs `null` until the runs are loaded.
 */
function scheduleRow(schedule, runs) {
  const { name, paused, next_at: nextAt } = schedule;
  const lastRun = runs?.at(-1);
  const error = lastRun?.problem;
  return h(
    "li",
    { "data-key": name },
    h(
      "div.schedule-name",
      {},
      h("h2", {}, h("a.truncate", { href: scheduleHref(name) }, name), paused && h("span.badge.on-hold", {}, "paused")),
      h("p.dim", { title: schedule.cron }, capitalize(describeTiming(schedule))),
    ),
    h(
      "div.schedule-history",
      {},
      runs && lastRun && runBars(runs),
      runs &&
        h(
          "p.dim.truncate",
          {},
          runSummary(runs) || "No recent runs",
          error && [" · ", h("span.error-text", { title: error }, error)],
        ),
      skipNotice(schedule),
    ),
    h(
      "dl.figures",
      {},
      h("div", {}, h("dt", {}, "Last run"), h("dd", {}, lastRun ? when(lastRun.at) : "–")),
      h("div", {}, h("dt", {}, "Next run"), h("dd", {}, nextAt === null ? "–" : when(nextAt))),
    ),
    h("div.actions", {}, runAndPauseButtons(schedule)),
  );
}
