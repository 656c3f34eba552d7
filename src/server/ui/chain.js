// What a job waits for and what waits for it, as a picture from left to right, with one button where the trouble begins.

import { act } from "./acts.js";
import { ask, plain } from "./api.js";
import { action, h, put, stateOf } from "./dom.js";

/** So many steps are followed each way, and so many jobs are shown in each. */
const STEPS = 12, SHOWN = 8;
const FIELDS = "id,name,status,fail_reason,blocked_by,held_by";

const list = query => ask(`/v1/jobs?${new URLSearchParams({ fields: FIELDS, ...query })}`).then(answer => answer.jobs);

/** The jobs that these wait for, step by step, the nearest first. */
async function before(job) {
  const steps = [], seen = new Set([job.id]);
  let last = [job];
  while (steps.length < STEPS) {
    const ids = [...new Set(last.flatMap(one => (one.blocked_by ?? []).map(blocker => blocker.id)))].filter(id => !seen.has(id)).slice(0, 100);
    if (!ids.length) break;
    ids.forEach(id => seen.add(id));
    steps.push(last = await list({ ids }));
  }
  return steps;
}

/** The jobs that wait for these, the nearest first. */
async function behind(job) {
  const steps = [];
  let last = [job.id];
  while (steps.length < STEPS && last.length) {
    const found = await list({ status: "blocked", filter: `blocked_by.id in (${last.slice(0, 50).join(", ")})`, limit: 50 });
    if (!found.length) break;
    steps.push(found);
    last = found.map(one => one.id);
  }
  return steps;
}

const nameOf = job => job.name == null ? `job ${job.id}` : plain(job.name);
const hasFailed = job => ["buried", "error"].includes(job.status);

/** "load waits for transform, which waits for extract, which failed." Only where each step is one job. */
function sentence(steps) {
  if (steps.some(step => step.length !== 1)) return "";
  const [first, ...others] = steps.map(([job]) => job).reverse(), root = others.at(-1);
  return `${nameOf(first)} waits for ${others.map(nameOf).join(", which waits for ")}${root && hasFailed(root) ? ", which failed" : ""}.`;
}

export function chain(id) {
  const picture = h("div"), node = h("div", { hidden: true }, h("h3", {}, "Dependencies"), picture);
  let roots = [], drawn = "";
  const again = action("", async () => void await act("kick", roots));
  const box = job => h(String(job.id) === String(id) ? "span.link.own" : "span.link", {}, h("a", { href: `#/jobs/${job.id}` }, nameOf(job)), " ", stateOf(job));
  const column = step => h("span.step", {}, step.slice(0, SHOWN).map(box), step.length > SHOWN && h("span.dim", {}, `and ${step.length - SHOWN} more`));

  return { node, async refresh(job) {
    // Looking for what waits takes longer the more jobs wait, so it is done when this job has changed.
    const state = `${job.version} ${job.blocked_by?.map(one => one.status)}`;
    if (state === drawn) return;
    drawn = state;
    const isOpen = !["success", "canceled"].includes(job.status);
    const [earlier, later] = await Promise.all([before(job), isOpen ? behind(job) : []]), steps = [...earlier.reverse(), [job], ...later];
    node.hidden = steps.length < 2;
    roots = steps.find(step => step.some(hasFailed))?.filter(hasFailed) ?? [];
    put(again.querySelector("button"), roots.length > 1 ? `Run ${roots.length} failed jobs again` : `Run ${roots.length ? nameOf(roots[0]) : ""} again`);
    // The panel has a button for its own job.
    again.hidden = !roots.some(root => root.id !== job.id);
    picture.replaceChildren(h("div.chain", {}, steps.map((step, at) => [at ? h("span.arrow", { "aria-hidden": "true" }, "→") : "", column(step)])), h("p", {}, sentence(steps)), again);
  } };
}
