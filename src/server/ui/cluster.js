// The members, whether new jobs are accepted, the policy, and who has access.

import { ask, plain } from "./api.js";
import { action, confirm, count, digits, form, h, keyed, memory, put, row, table, typed, when } from "./dom.js";
import { latest } from "./health.js";
import { rights } from "./login.js";
import { change, either, exactly, milliseconds, section, silently } from "./settings.js";

const after = value => value == null ? "never" : exactly(value), afterExactly = value => value == null ? "" : exactly(value);
/** The rules of the queue: what each does, its value in words, its value to be edited, how a typed one is read, and what is asked for. */
const RULES = {
  live_jobs_max: ["Maximum number of unfinished jobs", digits, String, typed, { label: "At most" }],
  archive_after_ms: ["Archive finished jobs after", after, afterExactly, milliseconds, { label: "Time, such as 7 d; empty for never" }],
  delete_after_ms: ["Delete archived jobs after", after, afterExactly, milliseconds, { label: "Time, such as 30 d; empty for never" }],
  bury_impossible: ["Jobs that need more than any worker has", value => value ? "are put on hold" : "wait", String, text => text === "true", { label: "They", choices: { false: "wait", true: "are put on hold" } }],
  pool_timeout_ms: ["If the leader fails, restart its jobs after", exactly, exactly, milliseconds, { label: "Time, such as 2 s" }],
};

function policy() {
  const list = table("Policy", ["Rule", "Value", ""]);
  const make = ([name]) => {
    const [what, told, edited, read, asked] = RULES[name];
    let current = null;
    const edit = action("Change", () => form(what, "Save", [{ name, value: edited(current), ...asked }], values => change("/v1/policy", "PUT", { [name]: read(values[name]) })()).then(() => {}));
    const made = row(list, ([, value]) => [what, told(value)], edit), { update } = made;
    made.update = entry => { current = entry[1]; update(entry); };
    return made;
  };
  return { node: list.node, async refresh() {
    const known = Object.entries(await ask("/v1/policy")).filter(([name]) => name in RULES);
    keyed(list.body, known, ([name]) => name, make);
  } };
}

/** A member that votes and does not lead follows the leader. */
const roleOf = ({ role }) => role === "voter" ? "follower" : role;

export function cluster() {
  const list = table("Members", ["Node", ["Address", "less"], "Role", "Reachable", ["Behind by", "number.less"], ["Free disk", "number.less"], ""]);
  const facts = h("p.dim"), open = h("p"), rules = policy(), who = rights();
  const closing = either(action("Accept jobs again", silently(change("/v1/drain", "PUT", { drained: false }))), action("Stop accepting jobs", async () => {
    const reason = await confirm("Stop accepting jobs? New jobs are rejected. Existing jobs still run.", "Stop accepting jobs", { label: "Reason", value: "" });
    if (reason !== false) await change("/v1/drain", "PUT", { drained: true, ...(reason && { reason }) })();
  }));
  let leader = null;
  const make = ({ id, api }) => {
    const lead = action("Make leader", async () => { if (await confirm(`Make node ${id} the leader? Running jobs on the present leader have a moment to end; others start again.`, "Make leader")) await change("/v1/cluster/transfer", "POST", { to: id })(); });
    const made = row(list, one => [h("a", { href: `${location.protocol}//${api}/#/cluster` }, `Node ${id}`), api, id === leader ? h("b", {}, "leader") : roleOf(one),
      one.reachable == null ? "not known" : one.reachable ? "yes" : h("span.badge.failed", {}, "no"), one.lag == null ? "" : count(one.lag, "entry", "entries"),
      one.disk_free_mb == null ? "" : memory(one.disk_free_mb)], lead), { update } = made;
    made.update = one => { update(one); lead.hidden = (id === leader || one.role !== "voter" || one.reachable === false) && lead.querySelector(".refusal").hidden; };
    return made;
  };
  return { node: h("div.page", {}, h("h1", {}, "Cluster"), list.node, facts, section("New jobs", open, closing.node), section("Policy", rules.node), section("Access", who.node)), async refresh() {
    const now = await ask("/v1/cluster");
    leader = now.leader?.id;
    put(facts, `This is node ${now.id} (${roleOf(now)}), raftq ${now.version}, term ${plain(now.term)}, entry ${plain(now.applied)}.`);
    // The leader knows more about the members than this node.
    const known = new Map((latest.members ?? []).map(one => [one.id, one]));
    keyed(list.body, now.members.map(one => known.get(one.id) ?? one), one => one.id, make);
    const [drain] = await Promise.all([ask("/v1/drain"), rules.refresh(), who.refresh()]);
    put(open, drain.drained ? h("span", {}, `Rejected${drain.by ? ` by ${drain.by}` : ""}${drain.reason ? `: “${drain.reason}”` : ""} · since `, when(drain.since)) : "Accepted.");
    closing.show(drain.drained);
  } };
}
