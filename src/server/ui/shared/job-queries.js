// Reads lists of jobs. The server examines a bounded number of jobs per request, so most queries need several pages.

import { ask } from "./api.js";
import { queryString } from "./routes.js";

/** The most jobs in one page, and the most IDs in one request. */
const PAGE_SIZE = 1000;
/** Leaves some of the browser's six connections to the page's refresh. */
const CONCURRENT_READS = 4;

/** The fields needed to name a job, show its state and decide which actions apply. */
export const BRIEF_FIELDS =
  "id,name,queue,submitted_by,priority,archived,state,status,suspended,replaced_by,fail_reason,blocked_by,ready_at,parent,kind,step_count";

/**
 * @param {Params} params
 * @returns {Promise<JobPage>}
 */
export function fetchPage(params) {
  return ask(`/v1/jobs?${queryString(params)}`);
}

/**
 * Reads pages until the list ends or a limit is reached. `next` is `null` if the result is complete.
 * @param {Params} params
 * @param {{ maxJobs?: number, maxMs?: number }} [limits]
 * @returns {Promise<JobPage>}
 */
export async function scanJobs(params, { maxJobs = Infinity, maxMs = Infinity } = {}) {
  const deadline = Date.now() + maxMs;
  /** @type {JobPage} */
  const result = { jobs: [], next: null };
  do {
    const limit = Math.min(PAGE_SIZE, maxJobs - result.jobs.length);
    const page = await fetchPage({ ...params, limit, after: result.next ?? params.after });
    result.jobs.push(...page.jobs.filter((job) => !job.missing));
    result.next = page.next;
  } while (result.next && result.jobs.length < maxJobs && Date.now() < deadline);
  return result;
}

/**
 * Reads jobs by ID, omitting deleted jobs and jobs that do not match `selection`.
 * @param {number[]} ids
 * @param {string} fields
 * @param {JobSelection} [selection]
 */
export async function fetchJobs(ids, fields, selection = {}) {
  const jobs = [];
  for (const batch of batches(ids)) {
    const page = await scanJobs({ ...selection, ids: batch.join(), archived: true, fields });
    jobs.push(...page.jobs);
  }
  return jobs;
}

/**
 * Like `fetchJobs`, but also sets `isReplaced`. `fields` must include `status`.
 * @param {number[]} ids
 * @param {string} fields
 * @param {string} [group] The group in whose batches the jobs must have lost their places.
 * @returns {Promise<Job[]>}
 */
export async function fetchWithReplaced(ids, fields, group) {
  // This read comes first, so that a job that continues in between does not look replaced.
  const current = new Set(idsOf(await fetchJobs(ids, "id", { members: "current", ...(group && { group }) })));
  const jobs = await fetchJobs(ids, fields);
  return jobs.map((job) => ({ ...job, isReplaced: !current.has(job.id) && !job.continued_as }));
}

/**
 * Runs a read for each item, a few at a time, and returns the responses in order.
 * @template Item, Value
 * @param {Item[]} items
 * @param {(item: Item) => Promise<Value>} read
 */
export async function readEach(items, read) {
  const values = [];
  for (const batch of batches(items, CONCURRENT_READS)) values.push(...(await Promise.all(batch.map(read))));
  return values;
}

/**
 * @template T
 * @param {T[]} items
 */
export function batches(items, size = PAGE_SIZE) {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, index) =>
    items.slice(index * size, (index + 1) * size),
  );
}

/**
 * @param {JobSelection} selection
 * @param {string | null | undefined} filter
 * @returns {JobSelection}
 */
export function withFilter(selection, filter) {
  if (!filter) return selection;
  return { ...selection, filter: selection.filter ? `(${selection.filter}) and (${filter})` : filter };
}

/**
 * Quotes a string for use in a filter expression.
 * @param {string} text
 */
export function quote(text) {
  return `"${text.replace(/["\\]/g, "\\$&")}"`;
}

/** @param {Job[]} jobs */
export const idsOf = (jobs) => jobs.map((job) => job.id);
