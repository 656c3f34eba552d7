// How far a running job is: a bar, what it says itself, and how much time is left.

import { now, number, plain } from "./api.js";
import { duration, h } from "./dom.js";

/** An estimate that is made sooner would jump. */
const ESTIMATE_AFTER_MS = 10_000, ESTIMATE_FROM = 0.02;

/** Between 0 and 1, from `::raftq progress 0.4`, or from what workers of other kinds report: 0.4, "40%", { done: 4, total: 10 }. */
export function share(progress) {
  const { fraction = progress?.percent != null ? number(progress.percent) / 100 : progress?.total ? number(progress.done) / number(progress.total) : progress } = progress ?? {};
  const text = typeof fraction === "object" ? "" : plain(fraction ?? ""), value = text.endsWith("%") ? Number(text.slice(0, -1)) / 100 : Number(text || NaN);
  return Number.isFinite(value) ? Math.min(1, Math.max(0, value)) : null;
}

/** Since when the present attempt runs. */
export const runsSince = job => job.run_started_at ?? job.started_at;

/** "4 min", and what is left if the job says how far it is. */
export function elapsed(job) {
  const since = runsSince(job);
  return since ? duration(Math.max(1000, now() - since)) : "";
}

export function bar(job) {
  const done = share(job.progress), text = job.progress?.text ?? (done == null && job.progress != null ? `Progress: ${plain(job.progress)}` : "");
  if (done == null) return text ? h("span.dim", {}, text) : null;
  const ran = now() - runsSince(job), isKnown = done >= ESTIMATE_FROM && done < 1 && ran > ESTIMATE_AFTER_MS;
  const left = isKnown ? `about ${duration(ran * (1 - done) / done)} left` : "";
  return h("span.progress", {}, h("progress", { max: "1", value: done, "aria-label": "Progress" }), h("span.dim", {}, [`${Math.round(done * 100)} %`, text, left].filter(Boolean).join(" · ")));
}
