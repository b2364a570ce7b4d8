// The progress that programs report, as bars.

import { emptyText, pageHeader, table } from "./components.js";
import { getWith, pager, searchForm } from "./coordination.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";

export const hasSamples = true;
export const title = () => "Progress";
export const load = ({ query }) => getWith("/api/v1/progress", Object.fromEntries(query));

/** @param {Schemas["TaskProgress"]} task */
function bar({ key, done, total }) {
  if (!total) return `${formatNumber(done)} done`;
  return [
    h("progress", { value: done, max: total, "aria-label": key, "data-state": done < total ? "running" : "done" }),
    ` ${Math.floor((100 * done) / total)}%`,
    h("small", null, `${formatNumber(done)} of ${formatNumber(total)}`),
  ];
}

const COLUMNS = [
  ["task", (each) => h("code", null, each.key), "long"],
  ["progress", bar, "wide-bar"],
  ["message", (each) => each.message, "long"],
  ["by", (each) => each.by, "long"],
];

/** @param {Loaded<typeof load>} data */
export const view = ({ tasks, count, after }, route, { go }) => [
  pageHeader("Progress"),
  searchForm(route, go, "Part of a task's name"),
  tasks.length
    ? table(plural(count, "task"), COLUMNS, tasks, (each) => each.key)
    : emptyText(route.query.size ? "No matching tasks." : "No program is reporting progress."),
  pager(route, after),
];
