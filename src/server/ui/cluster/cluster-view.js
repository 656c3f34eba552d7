// The Cluster view: the members and their roles as they change, the recent history, and the cluster's settings.

import { isOutage } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { loadSettings, settingsCards } from "./cluster-settings.js";
import { clusterEvents, pollCluster, snapshots } from "./cluster-state.js";
import { commitRate, timeline } from "./cluster-timeline.js";
import { renderTopology } from "./cluster-topology.js";
import { card, pageHeader } from "../shared/controls.js";
import { count, digits, h } from "../shared/dom.js";
import { health, isCutOff } from "../shared/health.js";
import { render } from "../shared/render.js";

/** @typedef {import("./cluster-state.js").Snapshot} Snapshot */

export const CLUSTER_INTERVAL_MS = 500;
/** The health check costs more than the status, and the settings rarely change. */
const HEALTH_INTERVAL_MS = 900;
const SETTINGS_INTERVAL_MS = 2000;
/** A frozen node accepts connections, so only a timeout reveals it. */
const STATUS_TIMEOUT_MS = 2000;

/** @returns {View} */
export function clusterView() {
  const version = h("span.dim");
  const summary = h("dl.cluster-summary");
  const diagram = h("div");
  const eventList = h("ol");
  const history = h("div");
  const settingsGrid = h("div.cluster-settings");
  const node = h(
    "div.page.cluster",
    {},
    pageHeader("Cluster", version),
    h(
      "div.cluster-live",
      {},
      h("section.card.members", { "aria-label": "Members" }, h("h2.visually-hidden", {}, "Members"), summary, diagram),
      card(
        "Events",
        h("span.dim", {}, "Since this page loaded"),
        h("div.events", { role: "log", tabindex: "0", "aria-label": "Cluster events" }, eventList),
      ),
      card("Timeline", null, history),
    ),
    settingsGrid,
  );
  /** @type {QueryCache<import("./cluster-settings.js").Settings>} */
  const settingsCache = new QueryCache(SETTINGS_INTERVAL_MS);
  let nextHealthAt = 0;

  function draw() {
    const snapshot = snapshots.at(-1);
    if (!snapshot) return;
    render(version, `raftq ${snapshot.status.version}`);
    render(summary, summaryFigures(snapshot));
    renderTopology(diagram, snapshot);
    render(history, timeline(snapshots));
    render(eventList, clusterEvents.map(eventItem));
  }

  /** Does not delay the refresh, because a follower waits for a leader that has just failed. */
  async function checkHealth() {
    nextHealthAt = Infinity;
    await health();
    nextHealthAt = performance.now() + HEALTH_INTERVAL_MS;
    draw();
  }

  async function refresh() {
    const before = snapshots.at(-1);
    try {
      await pollCluster(STATUS_TIMEOUT_MS);
      const hasChanged = before?.leader !== snapshots.at(-1)?.leader;
      if (hasChanged || performance.now() >= nextHealthAt) checkHealth();
      draw();
      render(settingsGrid, settingsCards(await settingsCache.get("", () => loadSettings(STATUS_TIMEOUT_MS))));
    } catch (error) {
      // The diagram shows an outage, unless the page has never reached a node.
      if (!isOutage(error) || snapshots.length === 0) throw error;
      if (nextHealthAt !== Infinity && before?.isConnected) checkHealth();
      draw();
    }
  }

  return { node, refresh };
}

/** @param {Snapshot} snapshot */
function summaryFigures(snapshot) {
  const { isConnected, status } = snapshot;
  const rate = Math.round(commitRate(snapshots, snapshots.length - 1));
  const lastSeen = "last seen";
  return [
    leaderFigure(snapshot),
    figure("Term", digits(status.term), isConnected ? "rises with each election" : lastSeen),
    votersFigure(snapshot),
    figure(
      "Committed",
      digits(status.committed),
      isConnected ? `${count(rate, "entry", "entries")} per second` : lastSeen,
    ),
  ];
}

/** @param {Snapshot} snapshot */
function leaderFigure({ isConnected, leader, status }) {
  if (leader !== null) return figure("Leader", `Node ${leader}`, "accepts writes");
  if (!isConnected)
    return figure("Leader", "Unknown", status.leader ? `last seen: node ${status.leader.id}` : "no connection");
  if (isCutOff()) return figure("Leader", "Unreachable", `from node ${status.id}`, "failed");
  return figure("Leader", "None", "writes are unavailable", "failed");
}

/** @param {Snapshot} snapshot */
function votersFigure({ members }) {
  const voters = members.filter((member) => member.role === "voter");
  const majority = Math.floor(voters.length / 2) + 1;
  if (voters.some(({ state }) => state === "unknown"))
    return figure("Voters up", `? of ${voters.length}`, `a majority is ${majority}`);
  const up = voters.filter(({ state }) => state !== "unreachable").length;
  const value = `${up} of ${voters.length}`;
  if (up < majority) return figure("Voters up", value, `a majority is ${majority}`, "failed");
  const tone = up < voters.length ? "on-hold" : undefined;
  const margin = up > majority ? `tolerates ${count(up - majority, "failure")}` : "tolerates no failure";
  return figure("Voters up", value, margin, tone);
}

/**
 * @param {string} label
 * @param {string} value
 * @param {string} note
 * @param {string} [tone]
 */
function figure(label, value, note, tone) {
  return h("div", { class: tone }, h("dt", {}, label), h("dd.value", {}, value), h("dd.dim", {}, note));
}

/** @param {import("./cluster-state.js").ClusterEvent} event */
function eventItem({ id, at, state, title, detail }) {
  const time = at !== null && new Date(at);
  return h(
    `li.${state}`,
    { "data-key": id },
    h("b", {}, title),
    time
      ? h("time.dim", { datetime: time.toISOString() }, time.toLocaleTimeString("en-GB"))
      : h("span.dim", {}, "earlier"),
    detail && h("p.dim", {}, detail),
  );
}
