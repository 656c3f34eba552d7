// The page of one schedule: its runs, its next occurrences and its definition.

import { ask, jsonText, now, OWN_ZONE, Refusal } from "../shared/api.js";
import { capitalize, card, emptyState, pageHeader } from "../shared/controls.js";
import { date, digits, duration, h, sentence, when } from "../shared/dom.js";
import { stateBadge } from "../shared/job-state.js";
import { render } from "../shared/render.js";
import { href, jobHref, queueHref } from "../shared/routes.js";
import {
  commandOf,
  editAndDeleteButtons,
  MISSED_LABELS,
  OVERLAP_LABELS,
  overlapChoice,
  runAndPauseButtons,
  schedulePath,
} from "./schedule-actions.js";
import { loadRuns, runBars, runSummary, skipNotice } from "./schedule-runs.js";
import { describeTiming } from "./schedule-timing.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Schedule} Schedule */
/** @typedef {import("./schedule-runs.js").Run} Run */

/**
 * @param {string} name
 * @returns {View}
 */
export function schedulePage(name) {
  const node = h("div.page.schedule-page");

  async function refresh() {
    const schedule = await loadSchedule(name);
    if (!schedule) {
      const link = h("a.button", { href: href("schedules") }, "Show all schedules");
      render(node, pageHeader(name), h("div.card", {}, emptyState("schedules", "This schedule does not exist", link)));
      return;
    }
    const runs = (await loadRuns([schedule]))(schedule);
    render(
      node,
      h(
        "div.page-header",
        {},
        h(
          "div.schedule-title",
          {},
          h("a", { href: href("schedules") }, "Schedules"),
          h("h1.truncate", {}, name),
          schedule.paused && h("span.badge.on-hold", {}, "paused"),
        ),
        h("div.actions", {}, runAndPauseButtons(schedule), editAndDeleteButtons(schedule)),
      ),
      h("div.schedule-cards", {}, runsCard(schedule, runs), h("div", {}, upcomingCard(schedule), jobCard(schedule))),
    );
  }

  return { node, refresh };
}

/**
 * Returns `null` if the schedule does not exist, for example because another user has just deleted it.
 * @param {string} name
 * @returns {Promise<Schedule | null>}
 */
async function loadSchedule(name) {
  try {
    return await ask(schedulePath(name));
  } catch (error) {
    if (error instanceof Refusal && error.code === "not_found") return null;
    throw error;
  }
}

/**
 * @param {Schedule} schedule
 * @param {Run[]} runs
 */
function runsCard(schedule, runs) {
  const rows = runs
    .toReversed()
    .map((run) =>
      h(
        "li",
        { "data-key": run.id },
        h("a", { href: jobHref(run.id) }, String(run.id)),
        stateBadge(run.state),
        h("span.summary.truncate.error-text", { title: run.problem || null }, run.problem),
        h("span.dim", {}, run.runMs !== null && duration(run.runMs)),
        h("span.dim", {}, when(run.at)),
      ),
    );
  return card(
    "Recent runs",
    h("span.dim", {}, runSummary(runs)),
    h("div.card-text", {}, runs.length > 0 ? runBars(runs) : h("p.dim", {}, "No recent runs."), skipNotice(schedule)),
    h("ul.rows.run-list", {}, rows),
    h(
      "footer.dim",
      {},
      `Scheduled runs: ${digits(schedule.submitted)} submitted · ${digits(schedule.skipped)} skipped`,
    ),
  );
}

/** @param {Schedule} schedule */
function upcomingCard(schedule) {
  const { next = [], notes = [], paused, time_zone: zone = OWN_ZONE } = schedule;
  const times = paused ? [] : next;
  const hasSeconds = times.some((at) => at % 60_000 >= 1000);
  const rows = times.map((at) =>
    h(
      "li",
      {},
      h(
        "span.summary",
        {},
        capitalize(date(at)),
        hasSeconds && `:${String(new Date(at).getSeconds()).padStart(2, "0")}`,
      ),
      h("span.dim", {}, at - now() < 1000 ? "now" : `in ${duration(at - now())}`),
    ),
  );
  return card(
    "Next runs",
    h("span.dim", { title: schedule.cron }, capitalize(describeTiming(schedule))),
    notes.map((note) => h("p.card-text.warning-text", {}, sentence(note))),
    rows.length > 0
      ? h("ul.rows", {}, rows)
      : h(
          "p.dim.card-text",
          {},
          paused ? "No jobs are submitted while the schedule is paused." : "No runs are planned.",
        ),
    rows.length > 0 && zone !== OWN_ZONE && h("footer.dim", {}, `Shown in your time zone, ${OWN_ZONE}.`),
  );
}

/** @param {Schedule} schedule */
function jobCard({ spec = {}, overlap, whole_run, missed, created_by: owner, application }) {
  const { ops = [], queue = "default" } = spec;
  /** @type {[string, Content][]} */
  const facts = [
    ["Queue", h("a", { href: queueHref(queue) }, queue)],
    ["Working directory", ops[0]?.cwd],
    ["Submitted as", owner],
    ["Deployed by", application],
    ["If the last job is unfinished", OVERLAP_LABELS[overlapChoice({ overlap, whole_run })]],
    ["After an outage", MISSED_LABELS[missed]],
  ];
  return card(
    "Job",
    null,
    h(
      "div.card-text",
      {},
      ops.map((op) => h("pre", { tabindex: "0" }, commandOf(op) ?? jsonText(op))),
      h(
        "dl.schedule-facts",
        {},
        facts.map(([label, value]) => value && [h("dt.dim", {}, label), h("dd", {}, value)]),
      ),
      h("details", {}, h("summary", {}, "Spec as JSON"), h("pre", { tabindex: "0" }, jsonText(spec))),
    ),
  );
}
