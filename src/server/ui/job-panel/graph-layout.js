// Arranges a small directed acyclic graph in rows, with every edge pointing down.
//
// An edge that spans several rows gets a waypoint in each row that it crosses. Without waypoints, the edge would pass
// behind other nodes and appear to connect them.

export const NODE_WIDTH = 148;
export const NODE_HEIGHT = 44;
const WAYPOINT_WIDTH = 8;
const COLUMN_GAP = 12;
const ROW_GAP = 34;
const ORDERING_PASSES = 3;

/** @typedef {{ from: string, to: string }} Edge */
/** @typedef {{ row: number, width: number, x: number, above: Slot[], below: Slot[] }} Slot `x` is the center. */

/**
 * @param {string[]} nodes
 * @param {Edge[]} edges
 */
export function layoutGraph(nodes, edges) {
  /** @type {Slot[][]} */
  const rows = [];
  /** @type {(row: number, width: number) => Slot} */
  const addSlot = (row, width) => {
    const slot = { row, width, x: 0, above: [], below: [] };
    (rows[row] ??= []).push(slot);
    return slot;
  };
  const rowOf = assignRows(nodes, edges);
  const slots = Object.fromEntries(nodes.map((node) => [node, addSlot(rowOf[node], NODE_WIDTH)]));
  const routes = edges.map(({ from, to }) => {
    const route = [slots[from]];
    for (let row = rowOf[from] + 1; row < rowOf[to]; row += 1) route.push(addSlot(row, WAYPOINT_WIDTH));
    route.push(slots[to]);
    route.slice(1).forEach((slot, index) => {
      slot.above.push(route[index]);
      route[index].below.push(slot);
    });
    return route;
  });

  const width = Math.max(...rows.map(rowWidth));
  rows.forEach((row) => place(row, width));
  // Sorting each row by the mean position of its neighbors removes most edge crossings.
  for (let pass = 0; pass < ORDERING_PASSES; pass += 1) {
    for (const row of rows.toReversed())
      place(
        row.sort((a, b) => center(a, a.below) - center(b, b.below)),
        width,
      );
    for (const row of rows)
      place(
        row.sort((a, b) => center(a, a.above) - center(b, b.above)),
        width,
      );
  }
  return {
    width,
    height: rows.length * (NODE_HEIGHT + ROW_GAP) - ROW_GAP,
    positions: nodes.map((node) => ({ left: slots[node].x - NODE_WIDTH / 2, top: topOf(slots[node]) })),
    paths: routes.map(pathThrough),
  };
}

/**
 * Puts each node below all of its predecessors.
 * @param {string[]} nodes
 * @param {Edge[]} edges
 */
function assignRows(nodes, edges) {
  const rowOf = Object.fromEntries(nodes.map((node) => [node, 0]));
  for (let pass = 0; pass < nodes.length; pass += 1) {
    for (const { from, to } of edges) rowOf[to] = Math.max(rowOf[to], rowOf[from] + 1);
  }
  return rowOf;
}

/** @param {Slot[]} row */
function rowWidth(row) {
  return row.reduce((total, slot) => total + slot.width + COLUMN_GAP, -COLUMN_GAP);
}

/**
 * @param {Slot[]} row
 * @param {number} width
 */
function place(row, width) {
  let left = (width - rowWidth(row)) / 2;
  for (const slot of row) {
    slot.x = left + slot.width / 2;
    left += slot.width + COLUMN_GAP;
  }
}

/**
 * @param {Slot} slot
 * @param {Slot[]} neighbors
 */
function center(slot, neighbors) {
  return neighbors.length > 0 ? neighbors.reduce((total, { x }) => total + x, 0) / neighbors.length : slot.x;
}

/** @param {Slot} slot */
function topOf(slot) {
  return slot.row * (NODE_HEIGHT + ROW_GAP);
}

/**
 * Returns an SVG path that ends in an arrowhead.
 * @param {Slot[]} route
 */
function pathThrough(route) {
  const segments = route.slice(1).map((slot, index) => {
    const top = topOf(slot);
    const middle = top - ROW_GAP / 2 - 3;
    return `V${top - ROW_GAP}C${route[index].x} ${middle} ${slot.x} ${middle} ${slot.x} ${top - 6}`;
  });
  return `M${route[0].x} ${topOf(route[0]) + NODE_HEIGHT}${segments.join("")}v5m-3.5 -4l3.5 4l3.5 -4`;
}
