// What this page has observed of the cluster: the members' roles over time, and the events that changed them.
//
// Any node reports the term and the leader, but only the leader knows which members are reachable and how far they lag.
// The health check, which followers forward to the leader, supplies that part. Nodes keep no history of elections, so
// the history starts when the page is loaded.

import { ask, isOutage, now } from "../shared/api.js";
import { count, duration } from "../shared/dom.js";

export const HISTORY_MS = 300_000;
const MAX_EVENTS = 50;
/** A load balancer can alternate between a current node and one that is cut off. The former prevails for this long. */
const PREFER_CURRENT_MS = 5000;

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Member} Member */
/** @typedef {"leader" | "follower" | "learner" | "candidate" | "unreachable" | "unknown"} MemberState */
/** @typedef {Member & { state: MemberState, isEstimate: boolean }} ObservedMember */

/**
 * @typedef {object} Snapshot
 * @property {number} at
 * @property {Cluster} status The last status that a node reported.
 * @property {boolean} isConnected Whether the page can reach a node.
 * @property {number | null} leader
 * @property {ObservedMember[]} members
 */

/**
 * `at` is null for what was already the case when the page loaded.
 * @typedef {{ id: number, at: number | null, state: MemberState, title: string, detail?: string }} ClusterEvent
 */

/** @type {Snapshot[]} Oldest first. */
export const snapshots = [];
/** @type {ClusterEvent[]} Newest first. */
export const clusterEvents = [];

/** @type {{ term: number, members: Member[] } | null} */
let leaderReport = null;
/** @type {{ id: number, term: number, lostAt?: number } | null} */
let lastLeader = null;
/** @type {Map<number, number>} A new leader does not know the log position of a member that is down. */
const lastPositions = new Map();
/** @type {Map<number, number>} When each unreachable member was first seen to be down. */
const downSince = new Map();
/** @type {Set<number>} The members that the page has seen join or respond, so that it can date their outages. */
const watchedMembers = new Set();
let lastRequestAt = 0;
let lastStatusAt = 0;

/**
 * Reads and records a node's status. An outage is recorded too, and then thrown.
 * @param {number} [timeoutMs]
 */
export async function pollCluster(timeoutMs) {
  const requestAt = performance.now();
  /** @type {(status: Cluster | undefined, isConnected: boolean) => void} */
  const recordInOrder = (status, isConnected) => {
    if (!status || requestAt < lastRequestAt) return;
    lastRequestAt = requestAt;
    record(status, isConnected);
  };
  try {
    /** @type {Cluster} */
    const status = await ask("/v1/cluster", "GET", undefined, { timeoutMs });
    if (!isOutdated(status)) {
      lastStatusAt = performance.now();
      recordInOrder(status, true);
    }
    return status;
  } catch (error) {
    if (isOutage(error)) recordInOrder(snapshots.at(-1)?.status, false);
    throw error;
  }
}

/**
 * Records the members as a health check reports them.
 * @param {number} term The term before the check started. A report from an earlier term is ignored.
 * @param {Member[]} members
 */
export function reportMembers(term, members) {
  const last = snapshots.at(-1);
  if (!last?.isConnected || last.status.term !== term) return;
  // The history starts with the first complete picture.
  if (!leaderReport) snapshots.length = 0;
  leaderReport = { term, members };
  record(last.status, true);
}

/**
 * Returns the ID of the node that serves this page, or `null` if a proxy does, which can use any node.
 * @param {Cluster} status
 */
export function servingNode({ id, members }) {
  const address = members.find((member) => member.id === id)?.api;
  const port = location.port || (location.protocol === "https:" ? "443" : "80");
  return location.pathname === "/" && (address?.endsWith(`:${port}`) ?? true) ? id : null;
}

/**
 * Returns the URL of the current view on another member.
 * @param {Member} member
 */
export function memberHref({ api }) {
  return `${location.protocol}//${api}/${location.hash}`;
}

/** @param {Cluster} status */
function isOutdated(status) {
  const last = snapshots.at(-1);
  if (!last?.leader || last.status.id === status.id) return false;
  return (!status.leader || status.term < last.status.term) && performance.now() - lastStatusAt < PREFER_CURRENT_MS;
}

/**
 * @param {Cluster} status
 * @param {boolean} isConnected
 */
function record(status, isConnected) {
  const leader = isConnected ? (status.leader?.id ?? null) : null;
  const members = isConnected ? observeMembers(status) : status.members.map((member) => cutOff(member, status));
  const snapshot = { at: now(), status, isConnected, leader, members };
  const previous = snapshots.at(-1);
  if (previous) noteConnection(previous, snapshot);
  if (isConnected) {
    noteMembers(previous, snapshot);
    noteLeader(snapshot);
  }
  snapshots.push(snapshot);
  while (snapshots[0].at < snapshot.at - HISTORY_MS) snapshots.shift();
}

/**
 * @param {Cluster} status
 * @returns {ObservedMember[]}
 */
function observeMembers(status) {
  const isFollowing = status.leader && status.leader.id !== status.id;
  const reported = isFollowing && leaderReport?.term === status.term ? leaderReport.members : [];
  const members = status.members.map((member) =>
    withKnownPosition(reported.find(({ id }) => id === member.id) ?? member),
  );
  const logEnd = members.find(({ id }) => id === status.leader?.id)?.applied ?? null;
  return members.map((member) => {
    const state = stateOf(member, status);
    if (member.applied !== null) lastPositions.set(member.id, member.applied);
    const position = lastPositions.get(member.id);
    if (member.applied === null && state === "unreachable" && position !== undefined && logEnd !== null)
      return { ...member, state, applied: position, lag: Math.max(0, logEnd - position), isEstimate: true };
    const applied = member.applied ?? (member.id === status.id ? status.applied : null);
    return { ...member, state, applied, lag: status.leader ? member.lag : null, isEstimate: false };
  });
}

/**
 * A new leader searches for each member's position, and reports a lower bound until it has found it.
 * @param {Member} member
 */
function withKnownPosition(member) {
  const { id, applied, lag } = member;
  const position = lastPositions.get(id);
  if (position === undefined || applied === null || lag === null) return member;
  const logEnd = applied + lag;
  return applied < position && position <= logEnd ? { ...member, applied: position, lag: logEnd - position } : member;
}

/**
 * @param {Member} member
 * @param {Cluster} status
 * @returns {MemberState}
 */
function stateOf({ id, role, reachable }, status) {
  if (id === status.leader?.id) return "leader";
  if (id === status.id && status.role === "candidate") return "candidate";
  if (id === status.id && status.role === "stopped") return "unreachable";
  if (id === status.id || reachable) return role === "learner" ? "learner" : "follower";
  return reachable === false ? "unreachable" : "unknown";
}

/**
 * Returns what is known of a member while the page cannot reach its node.
 * @param {Member} member
 * @param {Cluster} status
 * @returns {ObservedMember}
 */
function cutOff(member, status) {
  const state = member.id === servingNode(status) ? "unreachable" : "unknown";
  return { ...member, state, applied: null, lag: null, disk_free_mb: null, isEstimate: false };
}

/**
 * @param {Snapshot} previous
 * @param {Snapshot} snapshot
 */
function noteConnection(previous, { isConnected, status }) {
  if (isConnected === previous.isConnected) return;
  const id = servingNode(status);
  const peer = id === null ? "the cluster" : `node ${id}`;
  if (isConnected) addEvent("follower", `Reconnected to ${peer}`);
  else addEvent("unreachable", `Disconnected from ${peer}`, "Reconnecting automatically");
}

/** @param {Snapshot} snapshot */
function noteLeader({ at, leader, status: { id, term } }) {
  if (leader === null) {
    if (lastLeader && lastLeader.lostAt === undefined) {
      lastLeader.lostAt = at;
      addEvent("candidate", `Node ${id} cannot reach a leader`, `Node ${lastLeader.id} led term ${lastLeader.term}`);
    }
    return;
  }
  if (!lastLeader) addEvent("leader", `Node ${leader} is the leader`, `Term ${term}`, snapshots.length > 0 ? at : null);
  else if (lastLeader.term !== term || lastLeader.lostAt !== undefined) {
    const details = [
      `Term ${term}`,
      lastLeader.id !== leader && `took over from node ${lastLeader.id}`,
      lastLeader.lostAt !== undefined && `about ${duration(at - lastLeader.lostAt)} without a leader`,
    ];
    addEvent("leader", `Node ${leader} became the leader`, details.filter(Boolean).join(" · "));
  }
  lastLeader = { id: leader, term };
}

/**
 * @param {Snapshot | undefined} previous
 * @param {Snapshot} snapshot
 */
function noteMembers(previous, { at, members }) {
  for (const { id, state, api } of members) {
    const since = downSince.get(id);
    if (previous && !previous.members.some((member) => member.id === id)) {
      watchedMembers.add(id);
      addEvent("learner", `Node ${id} joined the cluster`, api);
    }

    const isWatched = watchedMembers.has(id);
    const isUp = state !== "unreachable" && state !== "unknown";
    if (isUp) watchedMembers.add(id);
    if (state === "unreachable" && since === undefined) {
      downSince.set(id, at);
      const up = members.filter((member) => member.state !== "unreachable" && member.state !== "unknown");
      addEvent(
        state,
        `Node ${id} is unreachable`,
        `${up.length} of ${count(members.length, "member")} up`,
        isWatched ? at : null,
      );
    } else if (isUp && since !== undefined) {
      downSince.delete(id);
      addEvent(
        "follower",
        `Node ${id} is back`,
        `Down for ${isWatched ? "about" : "at least"} ${duration(at - since)}`,
      );
    }
  }
  for (const { id } of previous?.members ?? [])
    if (!members.some((member) => member.id === id)) {
      downSince.delete(id);
      addEvent("unknown", `Node ${id} left the cluster`);
    }
}

/**
 * @param {MemberState} state Selects the event's color.
 * @param {string} title
 * @param {string} [detail]
 * @param {number | null} [at]
 */
function addEvent(state, title, detail, at = now()) {
  clusterEvents.unshift({ id: (clusterEvents[0]?.id ?? 0) + 1, at, state, title, detail });
  clusterEvents.splice(MAX_EVENTS);
}
