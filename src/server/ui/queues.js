// The queues: how long jobs wait there, how many fail, and who serves them.

import { act, all as jobsOf } from "./acts.js";
import { ask, now } from "./api.js";
import { action, confirm, digits, duration, firstCommand, h, keyed, put, row, state, table } from "./dom.js";
import { change, either, search, silently } from "./settings.js";

/** A failed job is buried until somebody runs it again, or has ended in error. What was set aside is buried too. */
const failedOf = ({ counts, aside = 0, totals }) => counts.buried - aside + totals.error;

export function queues() {
  let answer = { queues: [] }, pool = { queues: [] }, workers = [];
  const list = table("Queues", ["Queue", ["Waiting", "number"], ["Longest wait", "number"], ["Delayed or blocked", "number.less"], ["Running", "number"], ["Rate", "number.less"], ["Succeeded", "number.less"], ["Failed", "number"], ["Served by", "less"], ""]);
  const find = search("Find a queue", () => draw()), nothing = h("div");
  const all = either(action("Resume all queues", silently(change("/v1/queues/*", "PUT", { paused: false }))),
    action("Pause all queues", async () => { if (await confirm("Pause all queues? Running jobs continue. No new ones start.", "Pause all queues")) await change("/v1/queues/*", "PUT", { paused: true })(); }));

  /** Who takes jobs of this queue, or why nobody does. */
  function servedBy({ name, paused }) {
    if (paused || answer.paused) return state("paused");
    const own = pool.active && pool.size && pool.queues.includes(name), others = workers.filter(one => one.kind !== "pool" && one.metadata?.queues?.includes(name));
    const names = [own && "built-in workers", others.length === 1 ? others[0].id : others.length && `${others.length} workers`].filter(Boolean);
    return names.length ? names.join(", ") : h("a.state.blocked", { href: "#/workers" }, "no worker");
  }
  const rate = hourly => !hourly ? "" : hourly < 60 ? `${hourly}/h` : `${digits(Math.round(hourly / 60))}/min`;
  function share(queue) {
    const failed = failedOf(queue), ended = failed + queue.totals.success;
    return failed ? [digits(failed), h("span.less", {}, ` (${failed * 100 / ended < 1 ? "<1" : Math.round(failed * 100 / ended)} %)`)] : "0";
  }
  const make = ({ name }) => {
    const set = paused => silently(change(`/v1/queues/${encodeURIComponent(name)}`, "PUT", { paused }));
    const pausing = either(action("Resume", set(false)), action("Pause", set(true)));
    const clear = action("Cancel waiting", async () => void await act("cancel", await jobsOf({ queue: name, status: "queued" })));
    clear.querySelector("button").className = "quiet";
    const link = (text, more) => h(text === "0" ? "a.none" : "a", { href: `#/jobs?${new URLSearchParams({ queue: name, ...more })}` }, text);
    const made = row(list, queue => [link(name), link(digits(queue.counts.queued), { status: "queued" }), queue.waiting_since ? duration(now() - queue.waiting_since) : "",
      link(digits(queue.counts.delayed + queue.counts.blocked), { status: "delayed,blocked" }), link(digits(queue.counts.running + queue.counts.reserved + queue.counts.canceling), { status: "reserved,running,canceling" }),
      rate(queue.ended_per_hour), link(digits(queue.totals.success), { status: "success", archived: "true" }), link(share(queue), { status: "buried,error", archived: "true" }), servedBy(queue)], h("span", {}, h("span.less", {}, clear), pausing.node));
    const { update } = made;
    made.update = queue => { update(queue); pausing.show(queue.paused); clear.querySelector("button").disabled = !queue.counts.queued; };
    return made;
  };
  const draw = () => {
    const found = find.of(answer.queues, queue => queue.name);
    keyed(list.body, found, queue => queue.name, make);
    list.node.hidden = !answer.queues.length;
    put(nothing, found.length ? "" : answer.queues.length ? "No queue matches." : h("div.empty", {}, h("p", {}, "No queues yet. The first job of a queue creates it:"), firstCommand("submit --queue mail echo hello")));
    all.show(answer.paused);
    find.node.hidden = !answer.queues.length && !answer.paused;
  };
  find.node.append(all.node);
  return { node: h("div.page", {}, h("h1", {}, "Queues"), find.node, list.node, nothing), route: ({ query }) => { find.input.value = query.get("name") ?? find.input.value; }, async refresh() {
    [answer, pool, { workers }] = await Promise.all(["queues", "pool", "workers"].map(name => ask(`/v1/${name}`)));
    draw();
  } };
}
