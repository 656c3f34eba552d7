// The progress of a group of jobs.

import { ask, Refusal } from "../shared/api.js";
import { joined } from "../shared/controls.js";
import { count, digits, h } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { ACTIONS, changeButton, runAction } from "../jobs/job-actions.js";
import { PENDING_STATES, sum } from "../shared/job-state.js";
import { href } from "../shared/routes.js";
import { stateBar, stateLegend } from "../shared/state-bar.js";
import { roughly } from "../shared/wait-estimate.js";

/**
 * Returns `null` if the group has no counters, or if the token cannot read them.
 * @param {string} name
 * @returns {Promise<Group | null>}
 */
export async function loadGroup(name) {
  try {
    return await ask(`/v1/groups/${encodeURIComponent(name)}`);
  } catch (error) {
    if (error instanceof Refusal) return null;
    throw error;
  }
}

/** @param {Group} group */
export function groupCard({ name, counts, eta_ms: remainingMs }) {
  const total = sum(Object.values(counts));
  const remaining = roughly(remainingMs);
  const progress = `${digits(counts.succeeded)} of ${count(total, "job")} succeeded`;

  /** @type {(action: import("../jobs/job-actions.js").JobAction, selection?: JobSelection) => () => Promise<boolean>} */
  const act = (action, selection) => () =>
    runAction(
      action,
      { group: name, members: "batch", ...selection },
      h("p", {}, "The current batch of group ", h("b", {}, name)),
    );
  const retry = act(ACTIONS.retry, { state: "failed" });
  const unhold = act(ACTIONS.unhold);
  const cancel = act(ACTIONS.cancel);

  return h(
    "section.card.group",
    { "aria-label": `Group ${name}`, "data-key": name },
    h(
      "header",
      {},
      h("h2.truncate", {}, icon("groups"), h("a", { href: href("jobs", { group: name }) }, name)),
      h("span.dim", {}, joined([progress, remaining && `${remaining} left`])),
      total > 0 && h("b.percent", {}, `${Math.floor((100 * counts.succeeded) / total)}%`),
    ),
    stateBar(counts),
    h(
      "footer",
      {},
      // A group counts scheduled and retrying jobs as waiting.
      stateLegend(counts, (state) =>
        href("jobs", { group: name, state: state === "waiting" ? PENDING_STATES.join() : state }),
      ),
      h(
        "div.actions",
        {},
        counts.failed > 0 && changeButton([], "Retry failed", retry, { icon: "retry" }),
        counts.on_hold > 0 && changeButton([], "Unhold all", unhold, { icon: "play" }),
        counts.succeeded + counts.canceled < total && changeButton([], "Cancel group", cancel, ACTIONS.cancel),
      ),
    ),
  );
}
