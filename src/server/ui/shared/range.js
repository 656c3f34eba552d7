// One range of time for the charts, the failures and the list of jobs. It stands in addresses, so that `yesterday` stays yesterday.

import { ask, now } from "./api.js";
import { clock, date, form } from "./dom.js";

/** Each choice with its name above the charts and above the list. */
export const TIMES = { "": ["Now", "ended any time"], hour: ["Last hour", "ended in the last hour"], day: ["Last 24 hours", "ended in the last 24 hours"], today: ["Today", "ended today"],
  yesterday: ["Yesterday", "ended yesterday"], week: ["Last 7 days", "ended in the last 7 days"], month: ["Last 30 days", "ended in the last 30 days"] };
const HOUR = 3_600_000, NAMES = ["ended", "from", "to"];

/** The first and the last moment that an address asks for. */
export function span(query) {
  const day = (new Date(now())).setHours(0, 0, 0, 0), dayBefore = new Date(day).setDate(new Date(day).getDate() - 1);
  const at = name => Date.parse(query.get(name)) || null;
  return { hour: [now() - HOUR], day: [now() - 24 * HOUR], today: [day], yesterday: [dayBefore, day], week: [now() - 7 * 24 * HOUR], month: [now() - 30 * 24 * HOUR] }[query.get("ended")] ?? [at("from"), at("to")];
}

/** The choice that shows the address. */
export const ranged = query => query.get("ended") in TIMES ? query.get("ended") : query.get("from") || query.get("to") ? "between" : "";

/** What an address says of the time, for links to views that keep it. */
export const timeOf = query => Object.fromEntries(NAMES.filter(name => query.get(name)).map(name => [name, query.get(name)]));

/** The same address at another time. */
export function atTime(query, time) {
  const other = new URLSearchParams(query);
  [...NAMES, "after", "ids"].forEach(name => other.delete(name));
  for (const [name, value] of Object.entries(time)) other.set(name, value);
  return other;
}

/** "yesterday 06:10 to 06:15", "since 06:10", "until 06:15" */
export function told(query) {
  const [from, to] = span(query);
  if (!from || !to) return from ? `since ${date(from)}` : `until ${date(to)}`;
  return `${date(from)} to ${new Date(from).toDateString() === new Date(to).toDateString() ? clock(to) : date(to)}`;
}

/** Asks for the first and the last moment. Resolves to what an address says of them, or to null. */
export async function between(query) {
  const local = name => query.get(name) ? new Date(Date.parse(query.get(name)) - new Date(query.get(name)).getTimezoneOffset() * 60_000).toISOString().slice(0, 16) : "";
  const fields = [["from", "From"], ["to", "To"]].map(([name, label]) => ({ name, label, type: "datetime-local", value: local(name) }));
  const chosen = await form("Between which times?", "Show", fields);
  if (!chosen || !chosen.from && !chosen.to) return null;
  return Object.fromEntries(["from", "to"].filter(name => chosen[name]).map(name => [name, new Date(chosen[name]).toISOString()]));
}

/** A filter for the jobs that ended then, or nothing. A job that failed and waits for somebody has not ended, but counts. */
export function ended(query) {
  const [from, to] = span(query), within = field => [from && `${field} >= ${Math.round(from)}`, to && `${field} < ${Math.round(to)}`].filter(Boolean).join(" and ");
  return from || to ? `${within("ended_at")} or status = buried and ${within("changed_at")}` : null;
}

/** So few jobs are looked at as quickly as a place among them is found. */
const FEW = 5000;
/** Newest-first lists of an earlier time begin behind the last job that was submitted in it. Ids and times rise together. */
export async function endOf(query) {
  const [, to] = span(query), first = async more => (await ask(`/v1/jobs?${new URLSearchParams({ archived: true, limit: 1, fields: "id,received_at", ...more })}`)).jobs[0];
  if (!to) return null;
  let [low, high] = [0, ((await first({ order: "newest" }))?.id ?? 0) + 1];
  if (high < FEW) return null;
  while (high - low > FEW) {
    const middle = Math.floor((low + high) / 2), job = await first({ after: middle });
    if (job && job.received_at <= to) low = Math.max(middle, job.id);
    else high = middle;
  }
  return high + 1;
}
