// Draws the pipeline around a job, with one edge for each declared dependency.

import { h } from "../shared/dom.js";
import { layoutGraph, NODE_HEIGHT, NODE_WIDTH } from "./graph-layout.js";
import { icon } from "../shared/icons.js";
import { stateLabel, toneOf } from "../shared/job-state.js";
import { styled, svg } from "../shared/render.js";
import { href, jobHref } from "../shared/routes.js";

const MAX_JOBS = 40;
const GROUP_PREFIX = "group:";

/**
 * @param {Job} job
 * @param {JobGraph} graph
 */
export function dependencyGraph(job, graph) {
  const currentId = job.id;
  const shown = nearestIds(currentId, graph.edges);
  const jobs = graph.jobs.filter(({ id }) => shown.has(id)).sort((a, b) => a.id - b.id);
  const targets = new Set(job.ops.flatMap((op) => op.depends ?? []).map(([target]) => String(target)));
  const groups = [...targets].filter((target) => target.startsWith(GROUP_PREFIX));
  const nodes = [...jobs.map(({ id }) => String(id)), ...groups];
  if (nodes.length < 2) return null;
  const declared = [...graph.edges, ...groups.map((from) => ({ from, to: currentId }))];
  // Several ops of a job can depend on the same job.
  const unique = new Map(declared.map(({ from, to }) => [`${from} ${to}`, { from: String(from), to: String(to) }]));
  const edges = [...unique.values()].filter(({ from, to }) => nodes.includes(from) && nodes.includes(to));
  const isComplete = !graph.truncated && jobs.length === graph.jobs.length;
  const { width, height, positions, paths } = layoutGraph(nodes, edges);

  const lines = edges.map(({ from, to }, index) => {
    const isAdjacent = [from, to].includes(String(currentId));
    return svg("path", { d: paths[index], class: isAdjacent ? "adjacent" : "", "data-from": from, "data-to": to });
  });
  const boxes = [...jobs.map((node) => jobNode(node, currentId, edges)), ...groups.map(groupNode)].map((box, index) =>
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
 * Returns the jobs with the fewest edges between them and a job.
 * @param {number} id
 * @param {JobGraph["edges"]} edges
 */
function nearestIds(id, edges) {
  const ids = new Set([id]);
  // The iteration also visits the IDs that it adds.
  for (const current of ids) {
    for (const { from, to } of edges) {
      if (ids.size >= MAX_JOBS) return ids;
      if (from === current || to === current) ids.add(from).add(to);
    }
  }
  return ids;
}

/**
 * @param {JobGraph["jobs"][number]} job
 * @param {number} currentId
 * @param {import("./graph-layout.js").Edge[]} edges
 */
function jobNode({ id, name, title, state }, currentId, edges) {
  const parents = edges.filter(({ to }) => to === String(id)).map(({ from }) => from);
  const properties = { href: jobHref(id), title, "data-key": id, "aria-current": id === currentId ? "true" : null };
  return h(
    `a.graph-node.${toneOf(state)}`,
    properties,
    icon(toneOf(state)),
    h("b.truncate", {}, name ?? title),
    h("small", {}, `${id} · ${stateLabel(state)}`),
    parents.length > 0 && h("span.visually-hidden", {}, `, depends on ${parents.join(", ")}`),
  );
}

/** @param {string} target */
function groupNode(target) {
  const group = target.slice(GROUP_PREFIX.length);
  return h(
    "a.graph-node.canceled",
    { href: href("jobs", { group }), title: group },
    icon("groups"),
    h("b.truncate", {}, group),
    h("small", {}, "group"),
  );
}
