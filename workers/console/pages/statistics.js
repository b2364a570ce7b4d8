// The figures of the last day, for the pages of a function and of a queue.

import { h } from "./dom.js";
import { distribution, timeChart } from "./charts.js";
import { emptyText, link, section, table } from "./components.js";
import { formatNumber, formatShortDuration } from "./format.js";

const duration = (ms) => (ms == null ? "" : formatShortDuration(ms));

export function lastDay(statistics) {
  if (!statistics) return section("Last 24 hours", emptyText("You do not have permission to view these statistics."));
  const { total, periods, period_ms: periodMs, marks, waits, runs } = statistics;
  if (!total.done && !total.retried && !total.dead)
    return section(
      "Last 24 hours",
      emptyText("No job has run. If jobs are waiting, ", link("/workers", "check the workers"), "."),
    );
  const times = (title, what) =>
    timeChart(
      title,
      periods,
      [
        ["median", (each) => each[`${what}_p50_ms`]],
        ["95 %", (each) => each[`${what}_p95_ms`]],
      ],
      {
        format: formatShortDuration,
        marks,
        summary: total[`${what}_p50_ms`] == null ? "" : `median ${duration(total[`${what}_p50_ms`])}`,
      },
    );
  const every = `per ${periodMs / 60_000} min`;
  return section(
    "Last 24 hours",
    h(
      "div",
      { class: "charts large" },
      timeChart(`Done, ${every}`, periods, [["done", (each) => each.done]], {
        marks,
        summary: `${formatNumber(total.done)} in total`,
      }),
      times("Running time", "run"),
      times("Waiting time", "wait"),
      timeChart(
        `Failed, ${every}`,
        periods,
        [
          ["retried", (each) => each.retried, "retried"],
          ["dead", (each) => each.dead, "dead"],
        ],
        { marks, summary: `${formatNumber(total.retried + total.dead)} in total` },
      ),
      distribution("Running times", runs, runs.length ? `95 % ≤ ${duration(total.run_p95_ms)}` : ""),
      distribution("Waiting times", waits, waits.length ? `95 % ≤ ${duration(total.wait_p95_ms)}` : ""),
    ),
  );
}

function successRate({ done, retried, dead }) {
  const all = done + retried + dead;
  if (!all) return "";
  const percent = Math.floor((1000 * done) / all) / 10; // 100 only if nothing has failed
  return [h("progress", { value: done, max: all, "data-state": "done", "aria-hidden": "true" }), ` ${percent} %`];
}

export const functionTable = (functions) =>
  table(
    "In the last 24 hours",
    [
      ["function", (each) => link(`/functions/${encodeURIComponent(each.name)}`, each.name), "long"],
      ["successful attempts", successRate, "short"],
      ...["done", "retried", "dead"].map((field) => [field, (each) => formatNumber(each[field]), "number"]),
      ["runs, median", (each) => duration(each.run_p50_ms), "number"],
      ["runs, 95 %", (each) => duration(each.run_p95_ms), "number"],
      ["waits, median", (each) => duration(each.wait_p50_ms), "number"],
    ],
    functions,
  );

/** Names as links, with commas. */
export const links = (names, pathOf) => names.map((name, at) => [at ? ", " : "", link(pathOf(name), name)]);

export const workerLinks = (workers) => (workers.length ? links(workers, () => "/workers") : "No live workers.");
