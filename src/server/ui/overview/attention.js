// The "Needs attention" card: failed and retrying jobs grouped by cause, and the other problems of a cluster or queue.

import { plain } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { button, capitalize, card, emptyState, joined } from "../shared/controls.js";
import { count, digits, h, sentence, shorten, when } from "../shared/dom.js";
import { causeFilter, countedFilter, loadFailures, variantList } from "./failure-groups.js";
import { problemKey, stopsWork } from "../shell/health-banner.js";
import { latest } from "../shared/health.js";
import { icon } from "../shared/icons.js";
import { ACTIONS, changeButton, runAction } from "../jobs/job-actions.js";
import { withFilter } from "../shared/job-queries.js";
import { stateBadge } from "../shared/job-state.js";
import { failureCause } from "../shared/job-text.js";
import { guarded } from "../shared/permissions.js";
import { ended, ranged, timeOf } from "../shared/range.js";
import { render } from "../shared/render.js";
import { href, queueHref } from "../shared/routes.js";
import { change } from "../shared/settings.js";

/** More groups would push the rest of the Overview off the screen. A group that blocks jobs is always shown. */
const INITIAL_GROUPS = 4;

/** @typedef {import("./failure-groups.js").RankedFailures} RankedFailures */
/** @typedef {RankedFailures["groups"][number]} RankedGroup */

export class Attention {
  node = h("div.attention");
  /** @type {QueryCache<RankedFailures>} */
  #cache = new QueryCache();
  /** @type {RankedFailures} */
  #failures = { groups: [], after: null };
  #query = new URLSearchParams();
  /** @type {import("./failure-groups.js").FailureScope} */
  #scope = {};
  #key = "";
  #showsAll = false;
  /** @type {HTMLElement[]} */
  #rows = [];
  /** Whether the user ran an action whose effect must appear even though the pointer is still over the list. */
  #hasActed = false;

  constructor() {
    // The top bar shows a new warning immediately, and this card must not contradict it until the next refresh.
    const onHealth = () => (this.node.isConnected ? this.render() : removeEventListener("health", onHealth));
    addEventListener("health", onHealth);
  }

  /**
   * @param {URLSearchParams} query Selects the time range.
   * @param {import("./failure-groups.js").FailureScope} [scope]
   */
  async load(query, scope = {}) {
    const hadActed = this.#hasActed;
    this.#hasActed = false;
    const key = JSON.stringify([String(query), scope]);
    this.#failures = await this.#cache.get(key, () => loadFailures(query, scope));
    if (hadActed || key !== this.#key) this.#rows = [];
    [this.#key, this.#query, this.#scope] = [key, query, scope];
  }

  render() {
    const { groups, after, omitted_groups: omitted, blocks_capped: isCapped } = this.#failures;
    const visible = groups.filter((group, index) => this.#showsAll || index < INITIAL_GROUPS || group.blocks > 0);
    const scope = this.#scope;
    const problems = latest.problems
      .filter(({ queue }) => !scope.queue || queue === scope.queue)
      // The groups say more than the number of failed jobs.
      .filter(({ code }) => code !== "buried" || (!ranged(this.#query) && groups.length === 0));
    this.#rows = this.#inStableOrder([
      ...problems.filter(stopsWork).map((problem) => this.#problemRow(problem)),
      ...visible.map((group) => this.#failureRow(group)),
      ...problems.filter((problem) => !stopsWork(problem)).map((problem) => this.#problemRow(problem)),
    ]);
    const showAll = () => {
      this.#showsAll = true;
      this.render();
    };
    const retryAll = () =>
      this.#act(
        ACTIONS.retry,
        withFilter({ state: "failed" }, ended(this.#query)),
        h("p", {}, "The failed jobs of every cause"),
      );
    const olderHref = href("jobs", { ...scope, state: "failed", after: Number(after) + 1, ...timeOf(this.#query) });
    const footer = [
      groups.length > visible.length &&
        button(`Show ${count(groups.length - visible.length, "more cause")}`, showAll, { kind: "quiet" }),
      !!omitted && h("span.dim", {}, `This report omits ${count(omitted, "more cause")}.`),
      isCapped && h("span.dim", {}, "More jobs may be blocked than shown."),
      after &&
        h("span.dim", {}, "Only the newest failures are grouped. ", h("a", { href: olderHref }, "Show older failures")),
      ranged(this.#query) &&
        groups.length === 0 &&
        h("span.dim", {}, "No unresolved failures in this time range. ", h("a", { href: "#/" }, "Show all failures")),
    ];
    render(
      this.node,
      card(
        scope.name ? `Failures of ${scope.name}` : "Needs attention",
        !scope.queue &&
          groups.filter(({ state }) => state === "failed").length > 1 &&
          changeButton([], "Retry all failed", retryAll, { icon: "retry" }),
        this.#rows.length > 0
          ? h("ul.rows", {}, this.#rows)
          : !footer.some(Boolean) &&
              (scope.queue
                ? h("p.dim.card-text", {}, "No jobs have failed or are retrying.")
                : emptyState(
                    "succeeded",
                    "All clear",
                    h("p", {}, "No jobs have failed or are retrying, and nothing is paused."),
                  )),
        footer.some(Boolean) && h("footer", {}, footer),
      ),
    );
  }

  /**
   * Keeps the order of the rows while the pointer is over them, so that a click cannot hit another row's button.
   * @param {HTMLElement[]} rows
   */
  #inStableOrder(rows) {
    const list = this.node.querySelector("ul:hover");
    if (!list || this.#rows.length === 0) return rows;
    const byKey = new Map(rows.map((row) => [row.dataset.key, row]));
    const kept = [...list.querySelectorAll("li")].map((row) => {
      const updated = byKey.get(row.dataset.key);
      byKey.delete(row.dataset.key);
      return updated ?? resolvedRow(row);
    });
    return [...kept, ...byKey.values()];
  }

  /**
   * @param {import("../jobs/job-actions.js").JobAction} action
   * @param {JobSelection} selection
   * @param {Content} [context]
   */
  async #act(action, selection, context) {
    if (await runAction(action, selection, context)) this.#hasActed = true;
  }

  /** @param {RankedGroup} group */
  #failureRow(group) {
    const time = timeOf(this.#query);
    const cause = capitalize(failureCause(group));
    const line = group.error_line?.trim();
    const repeatsCause = line?.startsWith(failureCause(group));
    const { state } = group;
    const retry = state === "retrying" ? ACTIONS.retryNow : ACTIONS.retry;
    const isPartial = Boolean(this.#failures.after);
    const targets = group.queues.map((queue) => ({ queue }));
    const amount = `${digits(group.count)}${isPartial ? "+" : ""}`;
    const context = () => [
      h("p", {}, joined([!repeatsCause && h("b", {}, cause), line && h("code", {}, line)], ": ")),
      variantList(group),
      isPartial && h("p.dim", {}, `The report has examined only ${count(group.count, "job")} with this error.`),
    ];
    // A job that finished as `error` cannot be canceled, but archiving also removes the job from this list.
    const dismiss = group.status === "error" ? ACTIONS.archive : ACTIONS.cancel;
    const example = group.job && (group.job.name ? plain(group.job.name) : shorten(group.job.title ?? "", 44));

    /** @type {(variant?: FailureVariant) => JobSelection} */
    const selection = (variant) => ({
      .../** @type {JobSelection} */ (group.select),
      members: "current",
      filter: countedFilter(group.select.filter, variant),
    });
    // Failed jobs that have finished form groups of their own. A list's time range matches no retrying job.
    const listed = state === "failed" ? `${causeFilter(group)} and status = ${group.status}` : group.select.filter;
    /** @param {FailureVariant} [variant] */
    const hrefOf = (variant) =>
      href("jobs", {
        ...this.#scope,
        state,
        cause: variant?.text ?? (line || cause),
        filter: countedFilter(listed, variant),
        ...(state === "failed" && time),
      });
    const listHref = hrefOf();

    /** @type {Parameters<typeof variantList>[1]} */
    const variantControls = (variant, text) => {
      const run = () => this.#act(retry, selection(variant), h("p", {}, h("code", {}, variant.text)));
      return [
        h("a", { href: hrefOf(variant) }, text),
        " ",
        changeButton(targets, "Retry these", run, { kind: "quiet" }),
      ];
    };

    return h(
      "li.failure",
      { "data-key": `${group.select.status} ${causeFilter(group)}` },
      h(
        `a.amount.${state}`,
        {
          href: listHref,
          "aria-label": `${amount} ${state}, show the jobs`,
          title: isPartial ? `At least ${digits(group.count)}` : null,
        },
        amount,
      ),
      h(
        "div.summary",
        {},
        h(
          "p",
          {},
          h("a.headline", { href: listHref }, line || cause),
          " ",
          state === "retrying" && [stateBadge(state), " "],
          group.blocks > 0 && h("span.badge.on-hold", {}, `blocks ${count(group.blocks, "job")}`),
        ),
        variantList(group, variantControls),
        h(
          "p.dim.truncate",
          {},
          joined([
            line && !repeatsCause && cause,
            !this.#scope.queue &&
              joined(
                group.queues.map((queue) => h("a", { href: queueHref(queue) }, queue)),
                ", ",
              ),
            h("a", { href: href(`jobs/${group.example}`, time) }, example ?? `job ${group.example}`),
            when(group.last_at),
          ]),
        ),
      ),
      h(
        "div.actions",
        {},
        changeButton(targets, retry.label, () => this.#act(retry, selection(), context()), { icon: "retry" }),
        changeButton(targets, dismiss.label, () => this.#act(dismiss, selection(), context()), dismiss),
      ),
    );
  }

  /** @param {HealthProblem} problem */
  #problemRow(problem) {
    const remedy = remedyFor(problem);
    const apply = async () => {
      this.#hasActed = true;
      if (remedy) await change(remedy.path, "PUT", remedy.body)();
    };
    return h(
      "li.problem",
      { "data-key": problemKey(problem) },
      h(`span.amount.${stopsWork(problem) ? "failed" : "on-hold"}`, {}, icon("warning")),
      h("div.summary", {}, sentence(problem.text)),
      h(
        "div.actions",
        {},
        remedy &&
          guarded(button(remedy.label, apply, { icon: "play" }), problem.queue ? "operate" : "administerAll", problem),
        problem.href && !this.#scope.queue && h("a.button", { href: problem.href }, "Show"),
      ),
    );
  }
}

/**
 * Returns an inactive copy of a row whose problem no longer exists.
 * @param {HTMLElement} row
 */
function resolvedRow(row) {
  const copy = /** @type {HTMLElement} */ (row.cloneNode(true));
  for (const action of copy.querySelectorAll("button")) action.disabled = true;
  return copy;
}

/** @param {HealthProblem} problem */
function remedyFor({ code, queue }) {
  if (code === "closed") return { label: "Accept jobs", path: "/v1/drain", body: { drained: false } };
  if (code === "all_paused") return { label: "Resume all", path: "/v1/queues/*", body: { paused: false } };
  if (code === "pool_off") return { label: "Enable", path: "/v1/pool", body: { active: true } };
  // With many paused queues, the last problem only counts the remaining queues and names none.
  if (code === "queue_paused" && queue)
    return { label: "Resume", path: `/v1/queues/${encodeURIComponent(queue)}`, body: { paused: false } };
  return null;
}
