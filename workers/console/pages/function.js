// One job function: how often and how long it has run, and how it fails.

import { get } from "./api.js";
import { h } from "./dom.js";
import { link, pageHeader, section } from "./components.js";
import { errorTable } from "./errors.js";
import { startForm } from "./start_form.js";
import { lastDay, links, workersText } from "./statistics.js";

export const topic = "all";
export const title = ({ name }) => `Function ${name}`;

export async function load({ name }) {
  const query = new URLSearchParams({ name });
  const [statistics, { groups }] = await Promise.all([get(`/api/statistics?${query}`), get(`/api/errors?${query}`)]);
  return { ...statistics, groups };
}

export const view = (data, route, { go }) => [
  pageHeader(title(route), link(`/jobs?${new URLSearchParams({ name: route.name })}`, "Show its jobs")),
  h(
    "div",
    null,
    data.queues.length
      ? h(
          "p",
          null,
          "Queues: ",
          links(data.queues, (queue) => `/queues/${queue}`),
        )
      : null,
    workersText(data.workers),
    data.limits.length
      ? h(
          "p",
          null,
          "Limits: ",
          links(data.limits, () => "/queues"),
        )
      : null,
  ),
  lastDay(data),
  data.groups.length ? section("Failures", errorTable(data.groups)) : null,
  startForm("Start a job", { name: route.name, args: {}, queue: data.queues[0] ?? "" }, go),
];
