// Who runs jobs: the built-in workers, others, and limits on what runs at the same time.

import { ask, now, number } from "./api.js";
import { action, confirm, count, digits, duration, firstCommand, form, h, keyed, memory, put, row, table, typed, when } from "./dom.js";
import { latest } from "./health.js";
import { change, either, section, silently } from "./settings.js";

/** Workers that do not say how often they report themselves do it about three times before their entry expires. */
const heartbeat = ({ metadata, expires_in_ms: left }, silent) => number(metadata?.heartbeat_ms ?? (left + silent) / 3);
const LATE_MS = 5000;

const machine = ({ resources }) => resources ? [resources.cores != null && count(number(resources.cores), "core"), resources.ram_mb != null && `${memory(resources.ram_mb)} of memory`].filter(Boolean).join(", ") : "";

/** "silent for 15 s", if a worker has not reported itself when it should have. */
export function silence(worker) {
  const silent = now() - worker.last_seen_at;
  return worker.kind !== "pool" && silent > heartbeat(worker, silent) + LATE_MS ? `silent for ${duration(silent)}` : "";
}
/** The pool of a node that does not lead waits for its turn, and is not heard of meanwhile. */
function seen(worker, leader) {
  if (worker.trouble) return h("span.state.blocked", {}, worker.trouble);
  if (latest.members?.some(node => worker.id === `pool-${node.id}` && node.reachable === false)) return h("span.state.error", {}, "its node does not answer");
  if (worker.kind === "pool") return worker.id === `pool-${leader}` ? "now" : "ready to take over";
  return silence(worker) ? h("span.state.error", {}, silence(worker)) : when(worker.last_seen_at);
}

export function workers() {
  const list = table("Workers", ["Worker", ["Kind", "less"], "Host", ["Busy", "number"], ["Slots", "number"], ["Queues", "less"], ["Machine", "less"], "Last seen"]);
  const limits = table("Limits", ["Limit", ["Running", "number"], ["At most", "number"], ""]), noLimits = h("p.dim"), pool = h("p"), more = h("div");
  let settings = {}, leader = null;
  const set = body => silently(change("/v1/pool", "PUT", body));
  const active = either(action("Switch off", async () => { if (await confirm("Switch the built-in workers off? Running jobs continue. No new ones start there.", "Switch off")) await set({ active: false })(); }),
    action("Switch on", set({ active: true })));
  const size = action("Change slots", async () => {
    const value = await confirm("How many jobs may the built-in workers run at the same time?", "Save", { label: "Slots", value: settings.size });
    if (value !== false) await set({ size: typed(value) })();
  });
  const served = action("Change queues", async () => {
    const value = await confirm("Which queues do the built-in workers serve?", "Save", { label: "Queues, with commas", value: settings.queues.join(", ") });
    if (value !== false) await set({ queues: value.split(",").map(name => name.trim()).filter(Boolean) })();
  });
  const worker = () => row(list, one => [one.held ? h("a", { href: `#/jobs?${new URLSearchParams({ q: `worker = ${JSON.stringify(one.id)}` })}` }, one.id) : one.id,
    one.kind === "pool" ? "built-in" : one.kind, one.host, digits(one.held), digits(one.slots), (one.kind === "pool" ? settings.queues : one.metadata?.queues ?? []).join(", "), machine(one), seen(one, leader)]);
  const limit = first => {
    let current = first;
    const edit = action("Change", async () => {
      const value = await confirm(`How many jobs with the limit ${current.name} may run at the same time?`, "Save", { label: "At most; empty for any number", value: current.max ?? "" });
      if (value !== false) await change(`/v1/limits/${encodeURIComponent(current.name)}`, "PUT", { max: value.trim() === "" ? null : typed(value) })();
    });
    const made = row(limits, one => [one.name, digits(one.running), one.max ?? "any number"], edit), { update } = made;
    made.update = one => { current = one; update(one); };
    return made;
  };
  const addLimit = action("New limit", () => form("Limit how many jobs run at the same time", "Create limit", [{ name: "name", label: "Name, as in raftq submit --limit NAME", hint: "database" }, { name: "max", label: "At most", hint: "4" }],
    ({ name, max }) => change(`/v1/limits/${encodeURIComponent(name.trim())}`, "PUT", { max: typed(max) })()).then(() => {}));
  put(more, h("div", {}, h("p.dim", {}, "To run jobs on another machine, start a worker there:"), firstCommand("worker", "--queue", "default")));
  return { node: h("div.page", {}, h("h1", {}, "Workers"), section("Built-in workers", pool, h("p", {}, active.node, size, served)), section("All workers", list.node, more), section("Limits", noLimits, limits.node, h("p", {}, addLimit))), async refresh() {
    const [all, own, groups, cluster] = await Promise.all(["workers", "pool", "limits", "cluster"].map(name => ask(`/v1/${name}`)));
    [settings, leader] = [own, cluster.leader?.id];
    put(pool, own.active ? `${own.running} of ${count(own.size, "slot")} busy. Queues: ${own.queues.join(", ")}. They run on the leader.` : "Switched off.");
    active.show(own.active);
    keyed(list.body, all.workers, one => one.id, worker);
    keyed(limits.body, groups.limits, one => one.name, limit);
    limits.node.hidden = !groups.limits.length;
    put(noLimits, groups.limits.length ? "" : "No limits. Use them for jobs that share something, such as a database: raftq submit --limit NAME:MAX.");
  } };
}
