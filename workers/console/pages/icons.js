// The icons: strokes on a grid of 16 by 16, in the colour of the text.

import { h } from "./dom.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const box = (x, y, width, height) =>
  `M${x + 1} ${y}h${width - 2}q1 0 1 1v${height - 2}q0 1-1 1h${2 - width}q-1 0-1-1v${2 - height}q0-1 1-1`;
const RING = circle(8, 8, 6);

const PATHS = {
  overview: box(2, 2, 12, 4.5) + box(2, 9, 4.75, 5) + box(9.25, 9, 4.75, 5),
  jobs: "M2 4.5l1.2 1.2L5.5 3M8 4.5h6M2 11.5l1.2 1.2L5.5 10M8 11.5h6",
  queues: `M2 5.5v5M5 4v8${box(8, 3, 6, 10)}`,
  functions: "M12 2.5c-2.5-.7-3.2.7-3.5 2.5l-1 6c-.3 1.8-1 3.2-3.5 2.5M5 6.5h6.5",
  errors: "M8 2.2l6.3 11.3H1.7zM8 6.5v3M8 11.5v.01",
  workers: `${box(4, 4, 8, 8)}M6.5 2v2M9.5 2v2M6.5 12v2M9.5 12v2M2 6.5h2M2 9.5h2M12 6.5h2M12 9.5h2`,
  schedules: `${box(2, 3, 12, 11)}M2 6.8h12M5.2 1.7v2.5M10.8 1.7v2.5M5 10h1.5`,
  pipelines: `${box(1.5, 6, 4, 4) + box(10.5, 2, 4, 4) + box(10.5, 10, 4, 4)}M5.5 8H8M10.5 4H8v8h2.5`,
  gates: "M3 2.5v11M13 2.5v11M3 5h10M3 10.5h10M3 10.5L13 5",
  keys: `${circle(5, 11, 3)}M7.2 8.8l6-6M11.5 4.5l2 2M9.5 6.5l1.3 1.3`,
  leases: "M3.5 2h9M3.5 14h9M4.7 2v2.5l6.6 7V14M11.3 2v2.5l-6.6 7V14",
  builds: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  locks: `${box(3, 7, 10, 7)}M5.2 7V4.8a2.8 2.8 0 0 1 5.6 0V7M8 9.8v1.4`,
  services: `${RING}M2 8h12M8 2c-3.3 3.3-3.3 8.7 0 12c3.3-3.3 3.3-8.7 0-12`,
  settings: `M2 4.5h2M7 4.5h7M2 11.5h7M12 11.5h2${circle(5.5, 4.5, 1.5) + circle(10.5, 11.5, 1.5)}`,
  items: "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.7h3l1-1.7H14",
  partitions: `${RING}M8 2v6l5.2 3M8 8l-5.2 3`,
  progress: `${box(1.5, 5, 13, 6)}M4.2 7.2v1.6M6.6 7.2v1.6M9 7.2v1.6`,
  members: `${box(2, 2.5, 12, 4.5) + box(2, 9, 12, 4.5)}M4.5 4.75h.5M4.5 11.25h.5`,
  activity: "M1.5 8.5h3l2-5.5l3 10l2-4.5h3",
  check: `${RING}M5.5 8.2l1.8 1.8l3.2-3.8`,
  alert: `${RING}M8 5v3.4M8 10.9v.01`,
  clock: `${RING}M8 4.7V8l2.2 1.5`,
  folder: "M2 12V4q0-1 1-1h3l1.5 2H13q1 0 1 1v6q0 1-1 1H3q-1 0-1-1",
  left: "M10 4L6 8l4 4",
  right: "M6 4l4 4l-4 4",
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
};

/** An icon. Screen readers skip it, so it needs a text beside it. */
export const icon = (name) =>
  h("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, h("path", { d: PATHS[name] }));
