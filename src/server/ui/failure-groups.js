// Reads the server's groups of failed and retrying jobs, which are ranked by how many jobs they block.

import { ask } from "./api.js";
import { fetchJobs } from "./job-queries.js";
import { span } from "./range.js";
import { queryString } from "./routes.js";

/** @typedef {{ queue?: string, name?: string | null }} FailureScope */

/**
 * @typedef {object} RankedFailures
 * @property {(Omit<FailureGroup, "signal"> & Failure & { job: Job | undefined })[]} groups `job` is the group's example.
 * @property {string | null} after Failed jobs up to this ID were examined only if they block other jobs.
 * @property {number | null} [omitted_groups] The number of groups that the server left out.
 * @property {boolean | null} [blocks_capped] Whether `blocks` is a lower bound.
 */

/**
 * @param {URLSearchParams} query
 * @param {FailureScope} scope
 * @returns {Promise<RankedFailures>}
 */
export async function loadFailures(query, scope) {
  const [since, until] = span(query).map((at) => at && Math.round(at));
  /** @type {FailureList} */
  const { groups, ...coverage } = await ask(`/v1/failures?${queryString({ ...scope, retrying: true, since, until })}`);
  const examples = await fetchJobs(
    groups.map((group) => group.example),
    "id,name,title",
  );
  return {
    groups: groups.map((group) => ({
      ...group,
      signal: group.signal_number,
      // If the command printed no error, the line repeats the worker's description of the signal.
      error_line: group.error_line === group.signal ? null : group.error_line,
      job: examples.find((job) => job.id === group.example),
    })),
    ...coverage,
  };
}

/**
 * Returns the group's filter without its time range, which changes on every request for a relative range.
 * @param {Pick<FailureGroup, "select">} group
 */
export function causeFilter({ select }) {
  return select.filter.replace(/( and (failed_at|changed_at) (>=|<|!=) (\d+|null))+$/, "");
}
