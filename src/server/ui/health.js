// Whether all is well, as the nodes say it. The page only adds where each problem is solved.

import { ask } from "./api.js";
import { h, put } from "./dom.js";

const LEVELS = { ok: "good", warning: "mild", critical: "bad" };
const OF_QUEUES = ["queue_paused", "all_paused"], OF_WORKERS = ["no_worker", "pool_off"];

// The members as last seen, to name them when this node is gone.
let members = [], own = null, asked = 0;
const MEMBERS_EVERY_MS = 60_000;
export let latest = { level: "unknown", problems: [], text: "" };

/** Links to the pages of the other members. */
export function elsewhere() {
  const others = members.filter(member => member.id !== own);
  if (!others.length) return null;
  return h("span.elsewhere", {}, "The other members: ", others.map((member, at) =>
    [at ? ", " : "", h("a", { href: `${location.protocol}//${member.api}/${location.hash}` }, `node ${member.id} at ${member.api}`)]));
}

/** Where a problem is solved. */
function placeOf({ code, queue, job }) {
  if (job) return `#/jobs/${job}`;
  if (code === "buried") return "#/jobs?status=buried,error";
  if (OF_WORKERS.includes(code)) return "#/workers";
  if (OF_QUEUES.includes(code)) return `#/queues${queue ? `?${new URLSearchParams({ name: queue })}` : ""}`;
  return "#/cluster";
}

/** What others can do who reach the cluster. */
function danger({ insecure, open, auth }) {
  if (insecure && auth === "require") return `Tokens can be read on the network: ${insecure} is reached without TLS.`;
  if (insecure) return `Everyone who reaches ${insecure} can run commands: nothing protects this cluster.`;
  return open && `Everyone who reaches ${open} can run commands: no token is required.`;
}

export async function health() {
  try {
    if (Date.now() - asked > MEMBERS_EVERY_MS) {
      const cluster = await ask("/v1/cluster");
      ({ members, id: own } = cluster);
      put(document.getElementById("insecure"), danger(cluster));
      asked = Date.now();
    }
    const { level, text, problems, members: known } = await ask("/v1/health");
    latest = { level: LEVELS[level], text, members: known, problems: problems.map(one => ({ ...one, href: placeOf(one), others: one.code === "no_leader" })) };
  } catch (error) {
    const isAway = !["unauthorized", "forbidden"].includes(error.code);
    const name = `${own ? `Node ${own}` : "This node"} at ${location.host}`;
    const text = !isAway ? (error.code === "forbidden" ? "Your token does not show the state of the cluster." : "Log in to see the state of the cluster.") : error.code ? `${name} does not tell the state of the cluster: ${error.message}.` : `${name} does not answer. The cluster continues while most of its members are up.`;
    latest = isAway ? { level: "bad", problems: [{ code: "silent", text, others: true }], text } : { level: "", problems: [], text, isBarred: error.code === "forbidden" };
  }
  dispatchEvent(new Event("health"));
  return latest;
}
