// A diagram of the members: the leader on top, and a link to each member to which it replicates the log.

import { memberHref, servingNode } from "./cluster-state.js";
import { button } from "../shared/controls.js";
import { confirm, count, digits, h, memory } from "../shared/dom.js";
import { isCutOff } from "../shared/health.js";
import { guarded } from "../shared/permissions.js";
import { render, styled, svg } from "../shared/render.js";
import { change } from "../shared/settings.js";

/** @typedef {import("./cluster-state.js").Snapshot} Snapshot */
/** @typedef {import("./cluster-state.js").ObservedMember} ObservedMember */

const MOVE = { duration: 600, easing: "cubic-bezier(0.3, 0, 0.2, 1)" };
const SERVER_ICON = "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.6 4.75h.1M4.6 11.25h.1";
const CROWN_ICON = "M3 11L2 4.5l3.5 2.7L8 3l2.5 4.2L14 4.5 13 11zM3.2 13.5h9.6";

/**
 * Updates the diagram. Members glide to their new places, so that the eye can follow a change of leadership.
 * @param {HTMLElement} parent
 * @param {Snapshot} snapshot
 */
export function renderTopology(parent, snapshot) {
  const cards = [...parent.querySelectorAll(".member")].filter((card) => card instanceof HTMLElement);
  const before = cards.map((card) => ({ card, left: card.offsetLeft, top: card.offsetTop }));
  const leaderBefore = parent.querySelector(".member.leader");
  render(parent, topology(snapshot));
  if (parent.querySelector(".member.leader") === leaderBefore) return;
  if (matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  for (const { card, left, top } of before)
    card.animate({ translate: [`${left - card.offsetLeft}px ${top - card.offsetTop}px`, "0 0"] }, MOVE);
}

/** @param {Snapshot} snapshot */
function topology(snapshot) {
  const others = snapshot.members.filter((member) => member.state !== "leader");
  const hasLeader = others.length < snapshot.members.length;
  const diagram = h(
    "div.topology",
    { "data-size": others.length <= 2 ? "small" : others.length <= 4 ? "medium" : "large" },
    !hasLeader && vacancy(snapshot),
    others.length > 0 ? links(hasLeader ? others : []) : singleNodeHint(),
    snapshot.members.map((member) => memberCard(member, snapshot)),
  );
  return styled(diagram, { "--columns": Math.max(1, others.length) });
}

/** @param {Snapshot} snapshot */
function vacancy(snapshot) {
  const [state, title, text] = explainVacancy(snapshot);
  return h(`div.vacancy.${state}`, { "data-key": "vacancy" }, h("b", {}, title), h("p", {}, text));
}

/** @param {Snapshot} snapshot */
function explainVacancy({ isConnected, members, status }) {
  const voters = members.filter((member) => member.role === "voter").length;
  if (!isConnected)
    return ["unknown", "Leader unknown", "The cluster keeps running while a majority of its members is up."];
  if (voters === 0) return ["unknown", "No cluster yet", `Node ${status.id} is waiting to form or join a cluster.`];
  if (isCutOff()) return ["unknown", `Node ${status.id} is cut off`, "The other members have a leader."];
  return ["candidate", "No leader", `An election needs ${Math.floor(voters / 2) + 1} of ${count(voters, "vote")}.`];
}

function singleNodeHint() {
  return h("p.dim.topology-hint", { "data-key": "hint" }, "A cluster of three nodes survives the loss of any one.");
}

/** @param {ObservedMember[]} members */
function links(members) {
  const centerOf = (/** @type {number} */ index) => (100 * (index + 0.5)) / members.length;
  const curves = members.map(({ id, state }, index) => {
    const d = `M50 0C50 70 ${centerOf(index)} 30 ${centerOf(index)} 100`;
    return svg("g", { class: state, "data-key": id }, svg("path", { d }), svg("path", { d, class: "flow" }));
  });
  return h(
    "div.links",
    { "data-key": "links", "aria-hidden": "true" },
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, ...curves),
  );
}

/**
 * @param {ObservedMember} member
 * @param {Snapshot} snapshot
 */
function memberCard(member, snapshot) {
  const { id, state, api, applied, disk_free_mb: freeMb, disk_low_mb: lowMb } = member;
  const isLow = freeMb !== null && lowMb !== null && freeMb < lowMb;
  const glyph = svg("path", { d: state === "leader" ? CROWN_ICON : SERVER_ICON });
  return h(
    `section.member.${state}`,
    { "data-key": id, "aria-label": `Node ${id}` },
    h(
      "header",
      {},
      h("span.glyph", {}, svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, glyph)),
      h("h3", {}, `Node ${id}`),
      h("span.badge", {}, state),
      h("p.dim.truncate", { title: api }, api, id === servingNode(snapshot.status) && " · this node"),
    ),
    h(
      "dl",
      {},
      figure("Log index", applied === null ? "–" : digits(applied)),
      state === "leader" ? figure("Term", digits(snapshot.status.term)) : figure("Lag", lagText(member)),
      figure("Free disk", freeMb === null ? "–" : h(isLow ? "span.error-text" : "span", {}, memory(freeMb))),
    ),
    state !== "leader" && h("footer", {}, memberAction(member, snapshot)),
  );
}

/** @param {ObservedMember} member */
function lagText({ lag, isEstimate, state }) {
  if (lag === null) return "–";
  const text = `${isEstimate ? "~" : ""}${count(lag, "entry", "entries")}`;
  if (state === "unreachable") return h("span.error-text", {}, text);
  return lag === 0 ? "in sync" : text;
}

/**
 * @param {string} label
 * @param {Content} value
 */
function figure(label, value) {
  return h("div", {}, h("dt", {}, label), h("dd", {}, value));
}

/**
 * @param {ObservedMember} member
 * @param {Snapshot} snapshot
 */
function memberAction(member, { leader, status }) {
  const { id, state } = member;
  if (state === "follower" && leader !== null)
    return guarded(
      button("Make leader", () => transferLeadership(id)),
      "administerAll",
    );
  if (state === "unknown" && leader === null) return h("a.button", { href: memberHref(member) }, `Open node ${id}`);
  const texts = {
    unreachable: id === status.id ? "Reconnecting…" : "Not responding",
    candidate: "Requesting votes",
    learner: "Replicates, but does not vote",
    follower: "Waiting for a leader",
    unknown: "Waiting for the leader's report",
    leader: "",
  };
  return h("span.dim", {}, texts[state]);
}

/** @param {number} id */
async function transferLeadership(id) {
  const about = h(
    "p",
    {},
    "Jobs in the built-in pool get a few seconds to finish, and otherwise restart on the new leader. ",
    "Jobs on other workers continue.",
  );
  if (await confirm(`Make node ${id} the leader?`, "Make leader", null, { about }))
    await change("/v1/cluster/transfer", "POST", { to: id })();
}
