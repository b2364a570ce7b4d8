// One job function: how often and how long it has run, and how it fails.

import { get } from "./api.js";
import { facts, link, pageHeader, section } from "./components.js";
import { errorTable } from "./errors.js";
import { startForm } from "./start_form.js";
import { lastDay, links, workerLinks } from "./statistics.js";

export const topic = "all";
export const title = ({ name }) => `Function ${name}`;

export async function load({ name }) {
  const query = new URLSearchParams({ name });
  const [statistics, { groups }] = await Promise.all([get(`/api/statistics?${query}`), get(`/api/errors?${query}`)]);
  return { ...statistics, groups };
}

export const view = (data, route, { go }) => [
  pageHeader(title(route), link(`/jobs?${new URLSearchParams({ name: route.name })}`, "Show its jobs")),
  facts(
    ["Queues", data.queues.length > 0 && links(data.queues, (queue) => `/queues/${queue}`)],
    ["Workers", workerLinks(data.workers)],
    ["Limits", data.limits.length > 0 && links(data.limits, () => "/queues")],
  ),
  lastDay(data),
  data.groups.length ? section("Failures", errorTable(data.groups)) : null,
  startForm("Start a job", { name: route.name, args: {}, queue: data.queues[0] ?? "" }, go),
];
