// Completions for the search box.

import { ask, plain } from "../shared/api.js";
import { QueryCache } from "../shared/cache.js";
import { FILTER_FIELDS } from "./job-fields.js";
import { fetchPage, quote } from "../shared/job-queries.js";
import { STATES } from "../shared/job-state.js";
import { jobIdIn, QUALIFIERS } from "../jobs/search-query.js";

const MAX_SUGGESTIONS = 8;
const RECENT_JOBS = 500;

/**
 * @typedef {object} Suggestion
 * @property {string} label
 * @property {string} hint
 * @property {string} text The new content of the search box.
 * @property {boolean} isComplete Whether accepting the suggestion also starts the search.
 */

/** @typedef {Record<string, string[]>} KnownValues Values by qualifier. */

/** @type {Record<string, string>} */
const HINTS = {
  state: "Jobs in a state",
  queue: "Jobs in a queue",
  group: "Jobs in a group",
  worker: "Jobs on a worker",
  name: "Jobs with a name",
  tenant: "Jobs of a tenant",
  index: "Jobs of a sweep, such as 1-5,7",
};

const EXAMPLE_FILTER = "exit_code = 1 and attempts > 1";

/** @type {QueryCache<KnownValues>} */
const cache = new QueryCache(10_000);

/** Reads the values to suggest. A request that the token does not allow contributes no values. */
export function loadKnownValues() {
  return cache.get("", async () => {
    const [{ queues }, { workers }, { jobs }] = await Promise.all([
      /** @type {Promise<QueueList>} */ (ask("/v1/queues")).catch(() => ({ queues: [] })),
      /** @type {Promise<WorkerList>} */ (ask("/v1/workers")).catch(() => ({ workers: [] })),
      fetchPage({ order: "newest", limit: RECENT_JOBS, fields: "name,groups,tenant" }).catch(() => ({ jobs: [] })),
    ]);
    return {
      queue: queues.map((queue) => queue.name),
      group: [...new Set(jobs.flatMap((job) => job.groups))],
      tenant: [...new Set(jobs.flatMap((job) => job.tenant ?? []))],
      worker: workers.map((worker) => worker.id),
      name: [...new Set(jobs.flatMap((job) => (job.name ? [plain(job.name)] : [])))],
    };
  });
}

/**
 * Completes the last word of the text.
 * @param {string} text
 * @param {KnownValues} knownValues
 * @returns {Suggestion[]}
 */
export function suggest(text, knownValues) {
  const id = jobIdIn(text);
  if (id) {
    return [
      { label: `Job ${id}`, hint: "Open the job", text: id, isComplete: true },
      { label: `"${id}"`, hint: "Search for this number", text: `"${id}"`, isComplete: true },
    ];
  }
  const [, before = "", word = ""] = /^(.*?)(\S*)$/s.exec(text) ?? [];
  if (/\b(and|or|not)\s+$/i.test(before)) return fieldSuggestions(before, word);
  if (/[=<>~(,]\s+$/.test(before)) return [];

  const qualifiers = QUALIFIERS.filter((name) => name.startsWith(word.toLowerCase())).map((name) => ({
    label: `${name}:`,
    hint: HINTS[name],
    text: `${before}${name}:`,
    isComplete: false,
  }));
  if (!word)
    return before
      ? qualifiers
      : [...qualifiers, { label: EXAMPLE_FILTER, hint: "Filter", text: EXAMPLE_FILTER, isComplete: false }];
  const values = valueSuggestions(before, word, { state: STATES, ...knownValues });
  return [...qualifiers, ...values, ...(before ? [] : fieldSuggestions(before, word))].slice(0, MAX_SUGGESTIONS);
}

/**
 * @param {string} before
 * @param {string} word
 * @param {KnownValues} knownValues
 */
function valueSuggestions(before, word, knownValues) {
  const qualifier = QUALIFIERS.find((name) => word.startsWith(`${name}:`));
  const typed = word.slice(qualifier ? qualifier.length + 1 : 0).toLowerCase();
  return (qualifier ? [qualifier] : QUALIFIERS).flatMap((name) =>
    (knownValues[name] ?? [])
      .filter((value) => value.toLowerCase().includes(typed))
      .slice(0, MAX_SUGGESTIONS)
      .map((value) => {
        const label = `${name}:${/[\s"]/.test(value) ? quote(value) : value}`;
        return { label, hint: "", text: before + label, isComplete: true };
      }),
  );
}

/**
 * @param {string} before
 * @param {string} word
 */
function fieldSuggestions(before, word) {
  const fields = FILTER_FIELDS.filter((field) => field.startsWith(word)).slice(0, MAX_SUGGESTIONS);
  return fields.map((field) => ({
    label: `${field} =`,
    hint: "Filter",
    text: `${before}${field} = `,
    isComplete: false,
  }));
}
