// Shows the cluster's health in the top bar, and its most severe problem in a banner.

import { elementById, iconButton } from "./controls.js";
import { count, h, sentence } from "./dom.js";
import { elsewhere, latest } from "./health.js";
import { icon } from "./icons.js";
import { readPreference, writePreference } from "./preferences.js";
import { render } from "./render.js";
import { currentRoute } from "./routes.js";

/**
 * Returns whether the problem stops or rejects work, which is the meaning of red in the UI. The server also rates an
 * unreachable member as critical if the cluster has no redundancy left, but jobs still run in that case.
 * @param {HealthProblem} problem
 */
export function stopsWork(problem) {
  return problem.level !== "warning" && problem.code !== "member_silent";
}

/** @param {HealthProblem} problem */
export function problemKey({ code, queue, node, job }) {
  return JSON.stringify([code, queue, node, job]);
}

export function renderHealth() {
  const problems = latest.problems.toSorted((a, b) => Number(stopsWork(b)) - Number(stopsWork(a)));
  render(elementById("health-summary"), latest.level && latest.text && summary(problems));

  // A problem that is resolved and then recurs needs the user's attention again.
  const dismissed = (readPreference("dismissed") ?? "").split("\n");
  const stillDismissed = problems.map(problemKey).filter((key) => dismissed.includes(key));
  if (latest.members) writePreference("dismissed", stillDismissed.join("\n"));
  // The Overview lists all warnings, so a banner would only repeat them there.
  const showsWarnings = currentRoute().path[0] !== "";
  const visible = problems.filter(
    (problem) =>
      stopsWork(problem) || (showsWarnings && problem.code !== "buried" && !dismissed.includes(problemKey(problem))),
  );
  const dismiss = () => {
    writePreference("dismissed", [...stillDismissed, problemKey(visible[0])].join("\n"));
    renderHealth();
  };
  render(
    elementById("health"),
    visible.length > 0 && banner(visible[0], dismiss),
    latest.isBarred && h("div.banner", {}, latest.text),
  );
}

/** @param {HealthProblem[]} problems */
function summary(problems) {
  if (problems.length === 0)
    return h("a.health-pill.succeeded", { href: "#/cluster", title: latest.text }, h("span", {}, "Healthy"));
  const [tone, noun] = problems.some(stopsWork) ? ["failed", "problem"] : ["on-hold", "warning"];
  return h(`a.health-pill.${tone}`, { href: "#/" }, h("span", {}, count(problems.length, noun)));
}

/**
 * @param {HealthProblem} problem
 * @param {() => void} dismiss
 */
function banner(problem, dismiss) {
  const isCritical = stopsWork(problem);
  return h(
    isCritical ? "div.banner.critical" : "div.banner.warning",
    {},
    icon("warning"),
    h(
      "p",
      {},
      sentence(problem.text),
      " ",
      problem.href && h("a", { href: problem.href }, "Show"),
      " ",
      problem.others && elsewhere(),
    ),
    !isCritical && iconButton("Dismiss warning", "close", dismiss),
  );
}
