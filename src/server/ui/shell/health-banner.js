// Shows the cluster's health in the top bar, and its most severe problem in a banner.

import { memberHref, snapshots } from "../cluster/cluster-state.js";
import { elementById, iconButton } from "../shared/controls.js";
import { clock, count, h, sentence } from "../shared/dom.js";
import { latest } from "../shared/health.js";
import { icon } from "../shared/icons.js";
import { readPreference, writePreference } from "./preferences.js";
import { render } from "../shared/render.js";
import { currentRoute } from "../shared/routes.js";

/**
 * Returns whether the problem stops or rejects work, which is the meaning of red in the UI. The server also rates an
 * unhealthy member as critical if the cluster has no redundancy left, but jobs still run in that case.
 * @param {HealthProblem} problem
 */
export function stopsWork(problem) {
  return problem.level !== "warning" && problem.code !== "member_silent" && problem.code !== "member_behind";
}

/** @param {HealthProblem} problem */
export function problemKey({ code, queue, node, job }) {
  return JSON.stringify([code, queue, node, job]);
}

export function renderHealth() {
  const problems = latest.problems.toSorted((a, b) => Number(stopsWork(b)) - Number(stopsWork(a)));
  render(elementById("health-summary"), (latest.members || problems.length > 0) && summary(problems));
  const status = snapshots.at(-1)?.status;
  render(elementById("insecure"), status && securityWarning(status));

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
  render(elementById("health"), latest.isOffline ? outageBanner() : visible.length > 0 && banner(visible[0], dismiss));
}

/** @param {Cluster} status */
function securityWarning({ insecure, open, auth }) {
  if (insecure && auth === "require") return `${insecure} does not use TLS, so tokens can be read on the network.`;
  const address = insecure ?? open;
  return address && `Anyone who can reach ${address} can run commands, because the cluster does not require tokens.`;
}

/** @param {HealthProblem[]} problems */
function summary(problems) {
  if (problems.length === 0)
    return h("a.health-pill.succeeded", { href: "#/cluster", title: latest.text }, h("span", {}, "Healthy"));
  if (latest.isOffline) return h("a.health-pill.failed", { href: "#/cluster" }, h("span", {}, "Offline"));
  const [tone, noun] = problems.some(stopsWork) ? ["failed", "problem"] : ["on-hold", "warning"];
  return h(`a.health-pill.${tone}`, { href: "#/" }, h("span", {}, count(problems.length, noun)));
}

/**
 * @param {HealthProblem} problem
 * @param {() => void} dismiss
 */
function banner(problem, dismiss) {
  const isCritical = stopsWork(problem);
  const isHere = problem.href === location.hash;
  return h(
    isCritical ? "div.banner.critical" : "div.banner.warning",
    {},
    icon("warning"),
    h("p", {}, sentence(problem.text), " ", !isHere && problem.href && h("a", { href: problem.href }, "Show")),
    problem.others && otherMembers(),
    !isCritical && iconButton("Dismiss warning", "close", dismiss),
  );
}

function outageBanner() {
  const seenAt = snapshots.findLast(({ isConnected }) => isConnected)?.at;
  const age = seenAt ? `The data below is from ${clock(seenAt)}.` : "The data below is out of date.";
  return h(
    "div.banner.critical",
    {},
    icon("warning"),
    h("p", {}, h("b", {}, latest.text), ` Reconnecting automatically. ${age}`),
    otherMembers(),
  );
}

/** Returns links to the current view on the other members, which may still be part of a majority. */
function otherMembers() {
  const status = snapshots.at(-1)?.status;
  const links = status?.members
    .filter((member) => member.id !== status.id)
    .map((member) => h("a.button", { href: memberHref(member), title: member.api }, `Open node ${member.id}`));
  return h("div.actions.other-members", {}, links);
}
