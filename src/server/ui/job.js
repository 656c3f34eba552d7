// One job: what it does, why it waits or failed, its output while it runs, and what can be done about it.

import { ask, jsonText, number, plain } from "./api.js";
import { act, hasEnded, isAtWork, isWaiting } from "./acts.js";
import { chain } from "./chain.js";
import { around, reason } from "./details.js";
import { action, coming, command, confirm, count, digits, duration, failure, h, isAside, memory, put, refreshSoon, stateOf, when } from "./dom.js";
import { done } from "./notice.js";
import { files, written } from "./output.js";
import { bar, runsSince } from "./progress.js";
import { limitsOf, memoryTaken, runTime } from "./usage.js";

/** As much of an output as the page keeps. */
const KEPT = 2_000_000;
/** So many of the jobs that it submitted are shown. */
const CHILDREN = 100;

const utf8 = new TextEncoder();
/** The last `bytes` bytes of a text. A byte that was no UTF-8 has become one U+FFFD. */
function lastBytes(text, bytes) {
  let at = text.length;
  while (at > 0 && bytes > 0) {
    const pair = at > 1 && text.charCodeAt(at - 1) >> 10 === 0x37, one = text.slice(at -= pair ? 2 : 1, at + (pair ? 2 : 1));
    bytes -= one === "\ufffd" ? 1 : utf8.encode(one).length;
  }
  return text.slice(at);
}

/** Lines of the output that are for raftq. The page shows what they say elsewhere. */
const ADDRESSED = /^::raftq (?:log|progress\s+[\d.]+)\b.*(?:\r?\n|\r|$)/gm;

/** A text that grows. What is new is appended, so that selections and the scroll position stay; at its end it follows. */
function stream(label, leftOut) {
  const text = h("pre", { tabindex: "0", "aria-label": label }), node = h("div", { hidden: true }, h("h4", {}, label), text);
  let attempt = null, seen = 0, last = "", all = "";
  return { node, update(key, now, total) {
    now ??= "";
    if (key === attempt && now === last) return;
    const follows = text.scrollTop + text.clientHeight >= text.scrollHeight - 20;
    const added = total == null ? null : lastBytes(now, total - seen);
    if (key !== attempt || added == null || total < seen) all = now;
    else {
      const missed = total - seen - utf8.encode(added).length;
      if (missed > 0 && !added.includes("\ufffd") && !now.includes("... omitting ")) all += `\n… ${missed} bytes came too fast to be shown …\n`;
      all += added;
      if (all.length > KEPT) all = `… the beginning is left out …\n${all.slice(-KEPT / 2)}`;
    }
    [attempt, seen, last] = [key, total ?? 0, now];
    const before = text.textContent, shown = leftOut ? all.replace(leftOut, "") : all;
    if (before && shown.startsWith(before)) text.append(shown.slice(before.length));
    else text.textContent = shown;
    node.hidden = !shown;
    if (follows) text.scrollTop = text.scrollHeight;
  } };
}

const json = value => h("pre", { tabindex: "0" }, typeof value === "string" ? plain(value) : jsonText(value));
/** "2 cores, 4 GB of memory" */
const needed = needs => needs && [number(needs.cores) > 0 && count(number(needs.cores), "core"), needs.ram_mb && `${memory(number(needs.ram_mb))} of memory`, needs.disk_mb && `${memory(number(needs.disk_mb))} of disk`].filter(Boolean).join(", ");
const jobLink = id => h("a", { href: `#/jobs/${id}` }, `job ${id}`);

/** Sentences of the node, with the jobs that they name as links. */
const linked = sentence => sentence.split(/(\bjobs? \d+)/).map(part => /^jobs? \d+$/.test(part) ? jobLink(part.match(/\d+/)[0]) : part);

export function job(id, closeAddress) {
  const heading = h("h2", { tabindex: "-1" }, `Job ${id}`), status = h("span"), life = h("p.dim");
  const close = h("a.button", { href: closeAddress(), title: "Esc" }, "Close");
  const verbs = h("div.verbs", { role: "group", "aria-label": "Actions" });
  const progress = h("p", { hidden: true }), links = chain(id), why = h("div"), what = h("div"), children = h("div"), steps = h("div"), details = h("dl"), whole = h("pre", { tabindex: "0" });
  const out = stream("Output", ADDRESSED), err = stream("Standard error"), log = stream("Log"), silent = h("p.dim", { hidden: true });
  const allOut = written(id, "stdout"), allErr = written(id, "stderr");
  const raw = h("details", {}, h("summary", {}, "Everything, as JSON"), whole);
  const body = h("div", { hidden: true }, life, progress, verbs, why, links.node, what, out.node, allOut.node, err.node, allErr.node, silent, log.node, children, steps, h("h3", {}, "Details"), details, raw);
  const missing = h("p.loading", { role: "status" }, "Loading…");
  const node = h("aside.panel", { "aria-label": `Job ${id}` }, h("header", {}, heading, status, close), missing, body);
  const near = around();
  /** The job as it is, and as it was when all of it was last drawn. */
  let current = null, last = null, logText = "", logSerial = 0, reasons = [], ramMb = null;

  const post = (verb, more) => async () => {
    await ask(`/v1/jobs/${id}/${verb}`, "POST", more ?? {});
    refreshSoon();
  };
  const together = (label, name) => action(label, async () => void await act(name, [current]));
  // Each button exists once, so its refusal stays beside it while the job goes on.
  const acts = [
    [together("Run again", "kick"), job => ["buried", "delayed", "error", "canceled"].includes(job.status)],
    [action("Run again", async () => {
      const { id: anew } = await ask(`/v1/jobs/${id}/rerun`, "POST", {});
      done(`Job ${id} runs again as job ${anew}.`, { href: `#/jobs/${anew}` });
      refreshSoon();
    }), job => job.status === "success"],
    [together("Cancel", "cancel"), isWaiting],
    [together("Discard", "discard"), job => ["buried", "error"].includes(job.status) && !job.archived],
    [action("Stop", async () => {
      const question = `Stop job ${id}? Its command gets a TERM signal, and is killed if it does not end.`;
      if (await confirm(question, "Stop", null, { destroys: true })) await post("cancel", { kill: true })();
    }), job => ["running", "canceling"].includes(job.status)],
    [action("Stop after this step", post("cancel", { after_op: true })), job => job.status === "running" && job.ops.length > 1],
    [together("Priority", "priority"), isWaiting],
    [action("Set aside", post("bury")), job => isWaiting(job) || job.status === "buried" && !isAside(job)],
    [together("Archive", "archive"), job => hasEnded(job) && job.status !== "error" && !job.archived],
  ];
  verbs.append(...acts.map(([node]) => node));

  function drawOnce(job) {
    put(status, stateOf(job));
    put(heading, `Job ${id}${job.name == null ? "" : ` · ${plain(job.name)}`}`);
    for (const [node, fits] of acts) node.hidden = !fits(job) && node.querySelector(".refusal").hidden;
    for (const [node, fits] of acts) node.querySelector("button").hidden = !fits(job);
    put(what, h("div", {}, h("h3", {}, job.ops.length > 1 ? "Commands" : "Command"),
      job.ops.map(op => [h("pre.command", { tabindex: "0" }, command(op)), files(op, id).map(line => h("p.dim", {}, line))]), job.ops[0].args?.cwd && h("p.dim", {}, `in ${job.ops[0].args.cwd}`)));
    put(steps, attempts(job));
    const facts = {
      queue: h("a", { href: `#/jobs?${new URLSearchParams({ queue: job.queue })}` }, job.queue), priority: plain(job.priority),
      groups: job.groups.join(", "), limits: job.limits.join(", "), needs: needed(job.needs), comment: job.comment, "submitted by": job.submitted_by !== "anonymous" && job.submitted_by,
      "submitted by job": job.parent && jobLink(job.parent), "one live job with": job.unique, retries: job.retries && `${job.retries_left} of ${job.retries} left`,
      worker: job.worker, meta: job.meta && json(job.meta), checkpoint: job.checkpoint != null && json(job.checkpoint),
    };
    details.replaceChildren(...Object.entries(facts).filter(([, value]) => value).flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
    whole.textContent = jsonText(job);
  }

  /** "exit code 3 after 46 s, 33 MB, on vm" */
  const told = one => [one.fail_reason ? failure(one) : "success", one.wall_ms != null && ` after ${duration(number(one.wall_ms))}`, one.peak_ram_mb ? `, ${memory(one.peak_ram_mb)}` : "", `, on ${one.host ?? one.worker}`];
  /** "Step 2, attempt 1: ". What is not the command's fault, such as a change of the leader, has no number. */
  const numbered = (job, op, { attempt }) => {
    const text = `${job.ops.length > 1 ? `step ${op.index + 1}, ` : ""}${attempt ? `attempt ${attempt}` : "not counted"}: `;
    return text[0].toUpperCase() + text.slice(1);
  };
  function attempts(job) {
    const lines = job.ops.flatMap(op => [
      ...op.history.map(one => h("li", {}, numbered(job, op, one), told(one), " · ", when(one.ended_at ?? one.started_at), one.error && !["signal", "interrupted"].includes(one.fail_reason) && h("pre", { tabindex: "0" }, one.error),
        job.ops.length > 1 && [one.stdout, one.stderr].filter(Boolean).map(text => h("pre", { tabindex: "0" }, text)))),
      op.result != null && h("li", {}, job.ops.length > 1 && `Step ${op.index + 1}, `, "result: ", json(op.result)),
    ]).filter(Boolean);
    return lines.length ? h("div", {}, h("h3", {}, "Attempts"), h("ul.attempts", {}, lines)) : "";
  }

  /** Jobs that this one has submitted. An op's result lists them as [true, id]. */
  const childrenOf = job => job.ops.flatMap(op => op.result?.jobs ?? []).filter(child => Array.isArray(child) && child[0] === true).map(([, id]) => id);
  async function readChildren(job) {
    const ids = childrenOf(job);
    const found = ids.length ? (await ask(`/v1/jobs?fields=id,name,status,fail_reason,held_by&ids=${ids.slice(0, CHILDREN)}`)).jobs : [];
    put(children, found.length ? h("div", {}, h("h3", {}, `Its jobs (${digits(ids.length)})`), h("ul.plain", {}, found.map(child =>
      h("li", {}, jobLink(child.id), " ", child.name != null && `${plain(child.name)} `, stateOf(child))))) : "");
  }

  /** A job that no worker could take has not failed: it starts once one can. */
  const isUnserved = job => job.status === "buried" && job.fail_reason === "resources_impossible";
  const isOver = job => hasEnded(job) || job.status === "buried" && !isUnserved(job);

  /** How it ended, or why it waits, without what the buttons and links of the panel say already. */
  function explained(job) {
    const failed = failure({ ...job, error: job.error_line });
    const ending = job.fail_reason && isOver(job) ? [h("li", {}, `Failed${failed.startsWith("exit") ? " with" : ":"} ${failed}.`)] : [];
    const isSaid = text => /`raftq (show|kick) |^its last attempt |^it was not run|^it has ended|^it waits$|^waits for jobs? [\d, and]+$/.test(text) || job.status === "delayed" && text === reasons[0];
    const delay = job.ready_at ? [h("li", {}, "Starts ", coming(job.ready_at), ".")] : [];
    const told = reasons.filter(text => !isSaid(text)).map(text => reason(text, job));
    return [...ending, ...delay, ...told.map(text => h("li", {}, linked(text[0].toUpperCase() + text.slice(1))))];
  }

  /** "running for 4 min of 1 h", "120 MB of 2 GB memory". A command that takes more than its limit is killed. */
  function taken(job) {
    const limits = limitsOf([job.ops.find(op => op.status === "running") ?? job.ops[0]]), ram = memoryTaken(job, limits, ramMb);
    return [h("span", {}, "running for ", runTime(job, limits)), ram && h("span", {}, ram, " memory")];
  }

  function drawAlways(job) {
    const since = runsSince(job), isRunning = isAtWork(job), parts = [h("span", {}, "Submitted ", when(job.received_at))];
    if (since && isRunning) parts.push(...taken(job), near.missed(job) && h("span.said", {}, near.missed(job)));
    else if (since && job.status !== "queued") parts.push(h("span", {}, "started ", when(since)));
    if (job.ended_at) parts.push(h("span", {}, "ended ", when(job.ended_at), job.run_ms != null && ` after ${duration(job.run_ms)}`));
    put(life, h("span", {}, parts.filter(Boolean).map((part, at) => [at ? " · " : "", part])));
    const done = isRunning ? bar(job) : null;
    put(progress, done ?? "");
    progress.hidden = !done;
    const sentences = isRunning ? [] : explained(job);
    put(why, sentences.length ? h("div", {}, h("h3", {}, isOver(job) ? "What happened" : "Why it waits"), h("ul", {}, sentences)) : "");
  }

  async function readOutput(job) {
    if (!job.attempts) return;
    const [output, lines] = await Promise.all([ask(`/v1/jobs/${id}/output?all=true`), ask(`/v1/jobs/${id}/log?after=${logSerial}`)]);
    // An attempt that is interrupted gives its number to the next.
    const key = output.lease ?? `${output.op}.${output.attempt}`;
    ramMb = output.ram_mb;
    out.update(key, output.stdout, output.stdout_bytes);
    err.update(key, output.stderr, output.stderr_bytes);
    allOut.update(output, output.stdout_bytes);
    allErr.update(output, output.stderr_bytes);
    silent.hidden = !out.node.hidden || !err.node.hidden || files(job.ops[output.op], id).length > 0;
    put(silent, isAtWork(job) ? "No output yet." : "It wrote no output.");
    for (const line of lines.log) {
      logText += `${new Date(line.at).toLocaleTimeString()}  ${typeof line.text === "string" ? line.text : jsonText(line.text, 0)}\n`;
      logSerial = Math.max(logSerial, line.serial);
    }
    log.update("log", logText);
  }

  return { id, node, async refresh() {
    close.setAttribute("href", closeAddress());
    let job;
    try {
      job = await ask(`/v1/jobs/${id}`);
    } catch (error) {
      if (error.code !== "not_found") throw error;
      missing.hidden = false;
      body.hidden = true;
      return void put(missing, last ? "This job has been deleted." : `There is no job ${id}.`);
    }
    current = job;
    const isNew = !last || jsonText(last) !== jsonText(job);
    if (!["running", "success"].includes(job.status) && (isNew || !hasEnded(job))) reasons = (await ask(`/v1/jobs/${id}/why`)).why;
    if (isNew) drawOnce(job);
    if (isAtWork(job)) await near.refresh([job]).catch(() => {});
    drawAlways(job);
    missing.hidden = true;
    body.hidden = false;
    if (isNew || isAtWork(job)) await readOutput(job);
    await Promise.all([readChildren(job), links.refresh(job)]);
    last = job;
  } };
}
