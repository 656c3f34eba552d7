// What people do to many jobs at once: the question, the calls, and what is said afterwards.

import { ask, bulk, plain } from "./api.js";
import { confirm, count, refreshSoon, typed } from "./dom.js";
import { done } from "./notice.js";

/** So many jobs can be chosen together. */
export const MOST = 10_000;
/** A call names at most so many. */
const PIECE = 1000;
/** An address with more ids would be too long to send to others. */
const SHOWN = 200;

const WAITING = ["queued", "delayed", "blocked"], AT_WORK = ["reserved", "running", "canceling"], ENDED = ["success", "error", "canceled"];
export const isWaiting = job => WAITING.includes(job.status), isAtWork = job => AT_WORK.includes(job.status), hasEnded = job => ENDED.includes(job.status);

/** `fits` says which jobs it is for, and `back` what undoes it, if anything does. */
const ACTS = {
  kick: { ask: many => `Run ${many} again?`, verb: many => `Run ${many} again`, said: many => `${many} queued again`,
    fits: job => ["buried", "delayed", "error", "canceled"].includes(job.status), back: { do: "bury", status: WAITING.join() } },
  cancel: { ask: (many, stopped) => `Cancel ${many}?${stopped ? ` ${count(stopped, "command")} will be stopped.` : ""}`, verb: many => `Cancel ${many}`, said: many => `${many} canceled`,
    fits: job => !hasEnded(job), more: { kill: true }, destroys: stopped => stopped > 0, back: { do: "kick", status: "canceled" } },
  discard: { ask: many => `Discard ${many}?`, verb: many => `Discard ${many}`, said: many => `${many} discarded`, fits: job => ["buried", "error"].includes(job.status), destroys: () => true },
  priority: { ask: many => `Change the priority of ${many}`, verb: () => "Change", said: many => `priority of ${many} changed`, fits: isWaiting },
  archive: { ask: many => `Archive ${many}?`, verb: many => `Archive ${many}`, said: many => `${many} archived`, fits: hasEnded },
};
export const fits = (name, job) => ACTS[name].fits(job);

/** The jobs that a listing selects, with what the actions need to know. They are in the order of their ids, from `after` on. */
export async function all(select, after) {
  const jobs = [];
  let next = after;
  do {
    const page = await ask(`/v1/jobs?${new URLSearchParams({ ...select, fields: "id,status,priority", limit: PIECE, ...(next && { after: next }) })}`);
    jobs.push(...page.jobs.filter(job => !job.missing));
    next = page.next;
  } while (next && jobs.length < MOST);
  return jobs.slice(0, MOST);
}

async function inPieces(verb, ids, { status, ...more } = {}) {
  const sum = { changed: 0, refused: 0, refusals: [] };
  for (let at = 0; at < ids.length; at += PIECE) {
    const part = await bulk(verb, { ids: ids.slice(at, at + PIECE).join(), ...(status && { status }) }, more);
    sum.changed += part.changed;
    sum.refused += part.refused;
    sum.refusals.push(...part.refusals);
  }
  return sum;
}

const add = sums => sums.reduce((one, other) => ({ changed: one.changed + other.changed, refused: one.refused + other.refused, refusals: [...one.refusals, ...other.refusals] }));

/** A failed job that waits for somebody is canceled; one that has ended leaves the list. */
async function discard(jobs) {
  const ids = status => jobs.filter(job => job.status === status).map(job => job.id);
  return add([await inPieces("cancel", ids("buried")), await inPieces("archive", ids("error"))]);
}

/** What gives each job the priority that it had. */
async function prioritiesBack(jobs) {
  for (const priority of new Set(jobs.map(job => job.priority))) {
    await inPieces("priority", jobs.filter(job => job.priority === priority).map(job => job.id), { priority });
  }
}

/**
 * Asks, does it, and says what was done. `about` tells which jobs they are. One job that can be put back as it was is not asked about.
 * Resolves to whether something was done; throws what was refused.
 */
export async function act(name, jobs, about) {
  const { fits, more, back, ...words } = ACTS[name], meant = jobs.filter(fits), ids = meant.map(job => job.id);
  if (!meant.length) throw new Error("None of them is left.");
  const stopped = name === "cancel" ? meant.filter(isAtWork).length : 0, many = meant.length === 1 ? `job ${ids[0]}` : count(meant.length, "job");
  const field = name === "priority" && { label: "Priority: high, normal, low, or a number; lower numbers run first", value: plain(meant[0].priority) };
  const destroys = Boolean(words.destroys?.(stopped)), isPlain = meant.length === 1 && !field && !destroys && !about;
  const answer = isPlain || await confirm(words.ask(many, stopped), words.verb(many), field, { destroys, about });
  if (answer === false) return false;
  // What has started since is not what was asked about.
  const status = name === "cancel" && !stopped ? { status: [...WAITING, "buried"].join() } : {};
  const sum = name === "discard" ? await discard(meant) : await inPieces(name, ids, { ...status, ...more, ...(field && { priority: typed(answer) }) });
  const undo = name === "priority" ? () => prioritiesBack(meant) : back && !stopped ? async () => {
    const { changed } = await inPieces(back.do, ids, { status: back.status });
    return changed === meant.length ? "Undone." : `Undone for ${changed} of ${many}.`;
  } : undefined;
  const href = ids.length <= SHOWN ? `#/jobs?${new URLSearchParams({ ids: ids.join() })}` : undefined;
  const said = words.said(sum.changed === meant.length ? many : count(sum.changed, "job"));
  if (sum.changed) done(`${said[0].toUpperCase()}${said.slice(1)}.`, { href, undo });
  refreshSoon();
  if (sum.refused) {
    const reasons = sum.refusals.slice(0, 3).map(one => `job ${one.id}: ${one.message}`).join("; ");
    throw new Error(`${sum.changed} done, ${sum.refused} refused (${reasons}${sum.refused > 3 ? "; …" : ""}).`);
  }
  return true;
}
