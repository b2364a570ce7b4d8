// One queue: its jobs, why it is closed, and its last day.

import { get, getIfAllowed } from "./api.js";
import { h } from "./dom.js";
import { activityTable } from "./activity.js";
import { absoluteTime, badge, emptyText, facts, link, pageHeader, section } from "./components.js";
import { errorTable } from "./errors.js";
import { formatNumber, limitText } from "./format.js";
import { countLink, pauseButton, STATES } from "./queues.js";
import { functionTable, lastDay, workerLinks } from "./statistics.js";

export const topic = "all";
export const title = ({ name }) => `Queue ${name}`;

export async function load({ name }) {
  const own = encodeURIComponent(name);
  const [queue, statistics, functions, { groups }, { records }, limits] = await Promise.all([
    get(`/api/v1/queues/${own}`),
    getIfAllowed(`/api/v1/statistics?queue=${own}`),
    getIfAllowed(`/api/v1/functions?queue=${own}`, []),
    get(`/api/v1/errors?queue=${own}`),
    getIfAllowed(`/api/v1/activity?kind=queue&name=${own}&limit=10`, { records: [] }),
    getIfAllowed(`/api/v1/limits?name=queue.${own}`, []),
  ]);
  return { queue, statistics, functions, groups, records, limit: limits.at(0) };
}

/** @param {Loaded<typeof load>} data */
export function view({ queue, statistics, functions, groups, records, limit }, route, { refresh }) {
  const hasJobs = Object.values(queue.counts).some(Boolean);
  const traces = [queue.served_by, Object.keys(queue.shut), functions, records];
  if (!hasJobs && !limit && traces.every((list) => !list.length))
    return [
      pageHeader(title(route)),
      emptyText("No queue with this name has jobs or workers. ", link("/queues", "Show all queues"), "."),
    ];
  const paused = records.find((each) => ["pause", "resume"].includes(each.action));
  const closed = ([why, text]) =>
    h(
      "p",
      null,
      why.startsWith("gate-")
        ? [badge("gate"), " ", link(`/gates/${why.slice(5)}`, why.slice(5))]
        : [
            badge("paused"),
            paused?.action === "pause" ? [" since ", absoluteTime(paused.unix_ms), ` by ${paused.by}`] : "",
            text && text !== `by ${paused?.by}` ? `: ${text}` : "",
          ],
    );
  return [
    pageHeader(title(route), pauseButton(queue, refresh)),
    Object.entries(queue.shut).map(closed),
    facts(
      ...STATES.map(([state, word]) => [word, countLink(queue, state)]),
      ["Workers", workerLinks(queue.served_by)],
      ["Limit", limit && `${limitText(limit.rule)}; ${formatNumber(limit.waiting)} waiting`],
    ),
    lastDay(statistics),
    groups.length ? section("Failures", errorTable(groups)) : null,
    functions.length ? section("Functions", functionTable(functions)) : null,
    records.length ? section("Activity", activityTable(records, refresh)) : null,
  ];
}
