// Reads the server's groups of failed and retrying jobs, which are ranked by how many jobs they block.

import { ask } from "../shared/api.js";
import { count, h } from "../shared/dom.js";
import { fetchJobs } from "../shared/job-queries.js";
import { span } from "../shared/range.js";
import { queryString } from "../shared/routes.js";

/** @typedef {{ queue?: string, name?: string | null }} FailureScope */

/**
 * @typedef {object} RankedFailures
 * @property {(Omit<FailureGroup, "signal"> & Failure & { job: Job | undefined })[]} groups `job` is the group's example, and
 *   `error_line` is the text that all of the group's errors share.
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
      error_line: group.common_text ?? (group.error_line === group.signal ? null : group.error_line),
      job: examples.find((job) => job.id === group.example),
    })),
    ...coverage,
  };
}

/**
 * Lists the main variants of a group's error, because the grouping can merge errors that need different remedies.
 * @param {Pick<FailureGroup, "count" | "variants">} group
 * @param {(variant: FailureVariant, text: HTMLElement) => Content} [decorate]
 */
export function variantList({ count: total, variants = [] }, decorate = (_, text) => text) {
  if (variants.length === 0) return null;
  const others = variants.reduce((rest, variant) => rest - variant.count, total);
  return h(
    "div.variants",
    {},
    variants.map((variant) =>
      h(
        "p.dim",
        { "data-key": variant.text },
        `${count(variant.count, "job")}: `,
        decorate(variant, h("code", {}, variant.text)),
      ),
    ),
    others > 0 && h("p.dim", {}, `${count(others, "job")}: other variants`),
  );
}

/**
 * Returns the group's filter without its time range, which changes on every request for a relative range.
 * @param {Pick<FailureGroup, "select">} group
 */
export function causeFilter({ select }) {
  return select.filter.replace(/( and (failed_at|changed_at) (>=|<|!=) (\d+|null))+$/, "");
}

/**
 * Narrows a filter of the group to the jobs that the report counts, which excludes archived and handled failures.
 * @param {string} filter
 * @param {FailureVariant} [variant]
 */
export function countedFilter(filter, variant) {
  const unhandled = "(failure_owner = null or pending_undos > 0)";
  return [filter, variant?.filter, unhandled, "archived = false"].filter(Boolean).join(" and ");
}
