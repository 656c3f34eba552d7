// Line icons on a 16 × 16 grid. Icons are decorative: the adjacent text or an `aria-label` carries the meaning.

import { svg } from "./render.js";

const RING = "M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0";

const PATHS = {
  overview: "M2.5 13.5v-4M6.2 13.5v-8M9.8 13.5v-6M13.5 13.5v-11",
  jobs: "M6 4h8M6 8h8M6 12h8M2.5 4h.5M2.5 8h.5M2.5 12h.5",
  queues: "M2 5l6-3 6 3-6 3zM2 8.2l6 3 6-3M2 11.3l6 3 6-3",
  groups: "M2.5 2.5h4v4h-4zM9.5 2.5h4v4h-4zM2.5 9.5h4v4h-4zM9.5 9.5h4v4h-4z",
  schedules: "M2.5 3.5h11v10h-11zM2.5 7h11M5.5 2v3M10.5 2v3",
  workers: "M4 4h8v8H4zM6.5 1.5V4M9.5 1.5V4M6.5 12v2.5M9.5 12v2.5M1.5 6.5H4M1.5 9.5H4M12 6.5h2.5M12 9.5h2.5",
  cluster: "M6 2h4v3.5H6zM1.5 10.5h4V14h-4zM10.5 10.5h4V14h-4zM6.5 5.5l-3 5M9.5 5.5l3 5M5.5 12.2h5",
  waiting: `${RING}M8 4.8V8l2.2 1.4`,
  scheduled: "M2.5 3.5h11v10h-11zM5.5 2v3M10.5 2v3M8 7v2.5h2",
  retrying: "M13.9 9A6 6 0 1 1 12.4 3.9L14 5.6M14 2.4v3.2h-3.2M8 5.3v3M8 10.7v.1",
  running: `${RING}M6.7 5.7v4.6L10.3 8z`,
  succeeded: `${RING}M5.4 8.2l1.8 1.8 3.4-3.8`,
  failed: `${RING}M6 6l4 4M10 6l-4 4`,
  "on-hold": `${RING}M6.5 5.8v4.4M9.5 5.8v4.4`,
  canceled: `${RING}M3.9 12.1l8.2-8.2`,
  warning: "M8 2.2l6.3 11.3H1.7zM8 6.5v3M8 11.5v.1",
  retry: "M13.3 9A5.4 5.4 0 1 1 12 4.4L13.5 6M13.5 2.5V6H10",
  play: "M4.5 3v10l8-5z",
  pause: "M5.5 3.5v9M10.5 3.5v9",
  close: "M4 4l8 8M12 4l-8 8",
  plus: "M8 3v10M3 8h10",
  edit: "M2.5 13.5l.7-3.2 7.8-7.8 2.5 2.5-7.8 7.8z",
  priority: "M5 13V3M2.5 5.5L5 3l2.5 2.5M11 3v10M8.5 10.5L11 13l2.5-2.5",
  slower: "M2 12l4-4 2.5 2.5L14 4.5M10.5 4.5H14V8",
  archive: "M2 3h12v3H2zM3 6v7.5h10V6M6.5 9h3",
  search: "M11.5 7a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0M10.4 10.4l3.4 3.4",
  theme: `${RING}M8 2v12M9.3 2.5v11M10.6 3v10M11.9 4v8M13 6v4`,
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
}
