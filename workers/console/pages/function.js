// One job function: how often and how long it has run, and how it fails.

import { get, getIfAllowed } from "./api.js";
import { emptyText, facts, link, pageHeader, section } from "./components.js";
import { errorTable } from "./errors.js";
import { startDraft, startForm } from "./start_form.js";
import { lastDay, links, workerLinks } from "./statistics.js";

export const topic = "all";
export const title = ({ name }) => `Function ${name}`;

export async function load({ name }) {
  const query = new URLSearchParams({ name });
  const [statistics, { groups }, signature] = await Promise.all([
    getIfAllowed(`/api/v1/statistics?${query}`),
    get(`/api/v1/errors?${query}`),
    get(`/api/v1/signature?job=${encodeURIComponent(name)}`),
  ]);
  const isKnown = signature.names.includes(name) || groups.length > 0 || statistics?.queues.length !== 0;
  return { statistics, groups, isKnown, start: await startDraft({ name, signature }) };
}

/** @param {Loaded<typeof load>} data */
export const view = ({ statistics, groups, isKnown, start }, route, tools) => [
  pageHeader(title(route), link(`/jobs?${new URLSearchParams({ name: route.name })}`, "Show jobs")),
  !isKnown && emptyText("No worker knows a function with this name. ", link("/functions", "Show all functions"), "."),
  statistics &&
    facts(
      ["Queues", statistics.queues.length > 0 && links(statistics.queues, (queue) => `/queues/${queue}`)],
      ["Workers", workerLinks(statistics.workers)],
      ["Limits", statistics.limits.length > 0 && links(statistics.limits, () => "/queues")],
    ),
  startForm("Start a job", start, tools),
  lastDay(statistics),
  groups.length ? section("Failures", errorTable(groups)) : null,
];
