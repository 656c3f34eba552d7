// Draws the pipeline around a job, with one edge for each declared dependency.

import {
  awaitedGroups,
  dependenciesOf,
  DEPENDENCY_FIELDS,
  DEPENDENT_STATUSES,
  fetchDependents,
} from "./dependencies.js";
import { h } from "./dom.js";
import { layoutGraph, NODE_HEIGHT, NODE_WIDTH } from "./graph-layout.js";
import { icon } from "./icons.js";
import { fetchJobs, idsOf } from "./job-queries.js";
import { STATUSES, statusOf } from "./job-status.js";
import { jobName } from "./job-text.js";
import { styled, svg } from "./render.js";
import { href, jobHref } from "./routes.js";

/** The most jobs that the graph shows in each direction. */
const MAX_JOBS_PER_DIRECTION = 20;
/** A pipeline of up to this size also shows the branches that do not involve the job. */
const MAX_JOBS_WITH_SIBLINGS = 14;

/** @typedef {{ jobs: Job[], isComplete: boolean }} Pipeline */

/**
 * Reads the job's ancestors and descendants, and the other jobs that its descendants depend on.
 * @param {Job} job
 * @returns {Promise<Pipeline>}
 */
export async function loadPipeline(job) {
  const jobs = new Map([[job.id, job]]);
  let isComplete = true;

  /**
   * @param {Job[]} start
   * @param {(jobs: Job[]) => Promise<Job[]>} fetchNeighbors
   */
  async function expand(start, fetchNeighbors) {
    const limit = jobs.size + MAX_JOBS_PER_DIRECTION;
    for (let frontier = start; frontier.length > 0;) {
      const neighbors = await fetchNeighbors(frontier);
      frontier = [];
      for (const neighbor of neighbors) {
        if (jobs.has(neighbor.id)) continue;
        if (jobs.size >= limit) {
          isComplete = false;
          return;
        }
        jobs.set(neighbor.id, neighbor);
        frontier.push(neighbor);
      }
    }
  }

  await expand([job], fetchChildren);
  await expand([...jobs.values()], fetchParents);
  if (jobs.size > 1 && jobs.size < MAX_JOBS_WITH_SIBLINGS) {
    const siblings = (await fetchChildren([...jobs.values()])).filter(({ id }) => !jobs.has(id));
    if (jobs.size + new Set(idsOf(siblings)).size <= MAX_JOBS_WITH_SIBLINGS) {
      for (const sibling of siblings) jobs.set(sibling.id, sibling);
      await expand(siblings, fetchParents);
    }
  }
  return { jobs: [...jobs.values()].sort((a, b) => a.id - b.id), isComplete };
}

/**
 * @param {number} currentId
 * @param {Pipeline} pipeline
 */
export function dependencyGraph(currentId, { jobs, isComplete }) {
  const groups = [...new Set(jobs.flatMap(awaitedGroups))];
  const nodes = [...jobs.map((job) => String(job.id)), ...groups.map((group) => `group:${group}`)];
  if (nodes.length < 2) return null;
  const edges = jobs.flatMap((job) => {
    const sources = [
      ...dependenciesOf(job).map(({ id }) => String(id)),
      ...awaitedGroups(job).map((group) => `group:${group}`),
    ];
    return [...new Set(sources)].filter((from) => nodes.includes(from)).map((from) => ({ from, to: String(job.id) }));
  });
  const { width, height, positions, paths } = layoutGraph(nodes, edges);

  const lines = edges.map(({ from, to }, index) => {
    const isAdjacent = [from, to].includes(String(currentId));
    return svg("path", { d: paths[index], class: isAdjacent ? "adjacent" : "", "data-from": from, "data-to": to });
  });
  const boxes = [...jobs.map((job) => jobNode(job, currentId)), ...groups.map(groupNode)].map((box, index) =>
    styled(box, {
      left: `${positions[index].left}px`,
      top: `${positions[index].top}px`,
      width: `${NODE_WIDTH}px`,
      height: `${NODE_HEIGHT}px`,
    }),
  );
  const canvas = h(
    "div.graph-canvas",
    {},
    svg("svg", { width, height, class: "edges", "aria-hidden": "true" }, ...lines),
    boxes,
  );
  return h(
    "section",
    { "data-key": "graph" },
    h("h3", {}, "Dependencies"),
    h("div.graph", {}, styled(canvas, { width: `${width}px`, height: `${height}px` })),
    !isComplete && h("p.dim", {}, "Only the nearest jobs are shown. Select a job to see its neighbors."),
  );
}

/**
 * @param {Job} job
 * @param {number} currentId
 */
function jobNode(job, currentId) {
  const status = statusOf(job);
  const parents = dependenciesOf(job).map(({ id }) => id);
  const properties = {
    href: jobHref(job.id),
    title: jobName(job),
    "data-key": job.id,
    "aria-current": job.id === currentId ? "true" : null,
  };
  return h(
    `a.graph-node.${status}`,
    properties,
    icon(status),
    h("b.truncate", {}, jobName(job)),
    h("small", {}, `${job.id} · ${STATUSES[status].label}`),
    parents.length > 0 && h("span.visually-hidden", {}, `, depends on job ${parents.join(", ")}`),
  );
}

/** @param {string} group */
function groupNode(group) {
  return h(
    "a.graph-node.canceled",
    { href: href("jobs", { group }), title: group },
    icon("groups"),
    h("b.truncate", {}, group),
    h("small", {}, "group"),
  );
}

/** @param {Job[]} jobs */
function fetchParents(jobs) {
  // Unfinished dependencies come first, because they explain why a job is waiting.
  const ids = jobs.flatMap((job) => [...job.blocked_by, ...dependenciesOf(job)].map(({ id }) => id));
  return fetchJobs([...new Set(ids)].slice(0, 5 * MAX_JOBS_PER_DIRECTION), DEPENDENCY_FIELDS);
}

/** @param {Job[]} jobs */
async function fetchChildren(jobs) {
  const ids = idsOf(jobs);
  const limits = { maxJobs: MAX_JOBS_PER_DIRECTION + 1, maxMs: 200 };
  const [blocked, others] = await Promise.all([
    fetchDependents(ids, { status: DEPENDENT_STATUSES }, limits),
    // There is no index of finished dependents, so this search covers only the jobs that were submitted soon afterward.
    fetchDependents(ids, { archived: true, after: Math.max(0, Math.min(...ids) - MAX_JOBS_PER_DIRECTION) }, limits),
  ]);
  return [...blocked, ...others];
}
