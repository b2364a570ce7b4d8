// On one screen: health, what needs attention, and the last hour.

import { get } from "./api.js";
import { h } from "./dom.js";
import { outcomeChart, timeChart } from "./charts.js";
import { badge, emptyText, link, pageHeader, progressText, relativeTime, section, table } from "./components.js";
import { readRetryingCauses, retryingSection } from "./error_causes.js";
import { formatDuration, formatNumber, formatShortDuration, plural } from "./format.js";
import { countNeeds, countProblems, needList } from "./needs.js";
import { RETRY } from "./questions.js";

const QUEUES_SHOWN = 5;
const UPCOMING_SHOWN = 3;

export const topic = "all";
export const hasSamples = true;
export const title = () => "Overview";

export async function load() {
  const [overview, waits] = await Promise.all([get("/api/v1/overview"), get("/api/v1/signal-waits")]);
  return { ...overview, waits, causes: await readRetryingCauses(overview.errors) };
}

/** @param {Loaded<typeof load>} data */
export function view(data, _route, { refresh }) {
  const needs = data.needs.map((need) => withFailures(need, data));
  return [
    pageHeader(needs.length ? plural(countProblems(needs), "problem") : "No problems", health(data)),
    totals(data),
    section(
      "Needs attention",
      needList(needs, refresh),
      data.acknowledged.length > 0 &&
        h(
          "details",
          { class: "known" },
          h("summary", null, `${formatNumber(countNeeds(data.acknowledged))} acknowledged`),
          needList(data.acknowledged, refresh),
        ),
    ),
    retryingSection(data.causes, refresh),
    signalWaits(data.waits),
    h(
      "div",
      { class: "two overview" },
      section("Busiest queues", busiestQueues(data.queues)),
      section("Running and upcoming", nowAndNext(data)),
    ),
    lastHour(data.last_hour),
    liveCharts(data),
  ];
}

/** These are not counted as problems, because a program may send the signal.
 * @param {Answer<"/api/v1/signal-waits">} waits */
function signalWaits({ groups, partial_queues: partial }) {
  if (!groups.length && !partial.length) return null;
  const jobs = ({ ids, arguments: args, count, queue, function: name }) => [
    ids.map((id) => h("div", null, link(`/jobs/${id}`, h("bdi", null, args[id] || id)))),
    count > ids.length &&
      link(
        `/jobs?${new URLSearchParams({ queue, name, state: "later" })}`,
        `and ${formatNumber(count - ids.length)} more`,
      ),
  ];
  return section(
    "Waiting for an answer",
    table(
      "Durable functions that wait for a signal",
      [
        ["function", (group) => group.function],
        ["waits for", (group) => group.signals.join(" or ")],
        ["jobs", jobs],
      ],
      groups,
      (group) => `${group.queue} ${group.function} ${group.signals}`,
    ),
    partial.length > 0 &&
      h("p", { class: "quiet" }, `Only the first 5,000 delayed jobs were searched in: ${partial.join(", ")}.`),
  );
}

/** Add a need's kinds of error, and the periods of its unsent pushes. Those are sent from the calendar, not retried. */
function withFailures(need, { errors, failed_pushes: pushes }) {
  if (need.kind === "schedule") {
    const times = need.offers.map((offer) => Date.parse(offer.body.due)).filter(Boolean);
    return { ...need, missed: times.map((due) => ({ first_unix_ms: due, last_unix_ms: due })) };
  }
  const dead = errors.filter((group) => need.kind === "queue" && group.queue === need.name && group.dead);
  const groups = dead.filter((group) => pushes[group.id]);
  const offers = need.offers.filter((offer) => offer.path !== RETRY || sum(groups, "dead") < need.dead);
  const isRetrying = errors.some((group) => group.queue === need.name && group.retrying);
  return { ...need, offers, errors: dead, isRetrying, unsent: groups.map((group) => pushes[group.id]) };
}

const sum = (items, field) => items.reduce((all, item) => all + item[field], 0);

function health({ members, workers, steward }) {
  const chip = (path, state, text) => h("a", { class: "chip dot", href: path, "data-state": state }, text);
  const healthy = members.filter((member) => !member.error && !member.alarms.length).length;
  return [
    members.length > 0 &&
      chip(
        "/members",
        healthy < members.length ? "error" : "healthy",
        `${healthy} of ${plural(members.length, "member")} healthy`,
      ),
    chip("/workers", workers.length ? "healthy" : "warning", plural(workers.length, "worker")),
    chip("/locks", steward ? "healthy" : "warning", steward ? `steward ${steward}` : "no steward"),
  ];
}

function totals({ jobs, workers, errors, samples }) {
  const tile = (label, state, path, count, remark) =>
    h(
      "a",
      { href: path },
      h("span", { class: "dot", "data-state": count ? state : "" }, label),
      h("strong", null, formatNumber(count)),
      h("small", null, remark),
    );
  const kinds = (field) => {
    const count = errors.filter((group) => group[field]).length;
    return count > 0 && `${plural(count, "kind")} of error`;
  };
  const waitMs = samples.at(-1)?.wait_ms;
  return [
    h(
      "div",
      { class: "totals card" },
      tile("Ready", "ready", "/jobs?state=ready", jobs.ready, waitMs > 0 && `oldest ${formatDuration(waitMs)}`),
      tile("Running", "held", "/jobs?state=held", jobs.held, `in ${plural(sum(workers, "slots"), "slot")}`),
      tile("Retrying", "retried", "/errors", sum(errors, "retrying"), kinds("retrying")),
      tile("Dead", "dead", "/jobs?state=dead", jobs.dead, kinds("dead")),
    ),
  ];
}

function lastHour({ periods, period_ms: periodMs, total, marks }) {
  const lines = [
    ["median", (each) => each.wait_p50_ms],
    ["95 %", (each) => each.wait_p95_ms],
  ];
  const summary = total.wait_p50_ms == null ? "" : `median ${formatShortDuration(total.wait_p50_ms)}`;
  return h(
    "div",
    { class: "two large hour" },
    outcomeChart(`The last hour, per ${formatDuration(periodMs)}`, periods),
    timeChart("Waiting time", periods, lines, { format: formatShortDuration, marks, summary }),
  );
}

function busiestQueues(queues) {
  if (!queues.length)
    return emptyText(
      "No queue has jobs yet. Enqueue one with ",
      h("code", null, "coord job submit"),
      " or from a program.",
    );
  const present = (queue) => queue.ready + queue.held + queue.parked + queue.dead;
  const closed = ({ shut }) => Object.keys(shut).length > 0 && badge("pause" in shut ? "paused" : "shut");
  return table(
    "The busiest queues",
    [
      ["queue", (queue) => [link(`/queues/${queue.name}`, queue.name), " ", closed(queue)], "long"],
      ["ready", (queue) => formatNumber(queue.ready), "number"],
      ["running", (queue) => formatNumber(queue.held), "number"],
      ["later", (queue) => formatNumber(queue.later + queue.parked), "number"],
      [
        "dead",
        (queue) => (queue.dead ? link(`/jobs?queue=${queue.name}&state=dead`, formatNumber(queue.dead)) : "0"),
        "number",
      ],
    ],
    queues.toSorted((a, b) => present(b) - present(a) || b.later - a.later).slice(0, QUEUES_SHOWN),
  );
}

/** The jobs that have run longest, and the schedules that are due first. */
function nowAndNext({ workers, schedules, titles, progress }) {
  const earliest = (items, field) =>
    items
      .filter((item) => item[field])
      .sort((a, b) => a[field] - b[field])
      .slice(0, UPCOMING_SHOWN);
  const row = (state, name, remark, time) =>
    h("li", { class: "dot", "data-state": state }, name, h("small", null, remark), time);
  const rows = [
    ...earliest(
      workers.flatMap((worker) => worker.jobs),
      "started_unix_ms",
    ).map((job) =>
      row(
        "held",
        link(`/jobs/${job.id}`, job.name),
        progressText(progress[job.id]),
        formatDuration(Date.now() - job.started_unix_ms),
      ),
    ),
    ...earliest(schedules, "next_unix_ms").map((each) =>
      row(
        each.next_unix_ms < Date.now() && !workers.length ? "warning" : "later",
        link(`/schedules/${each.name}`, h("bdi", null, titles[each.name])),
        each.next_unix_ms < Date.now() && !workers.length ? "overdue: no worker is running" : "schedule",
        relativeTime(each.next_unix_ms),
      ),
    ),
  ];
  return rows.length
    ? h("ul", { class: "upcoming card" }, rows)
    : emptyText("No jobs are running, and there are no upcoming runs. ", link("/schedules", "Create a schedule"), ".");
}

function liveCharts({ samples, marks }) {
  const chart = (name, field, format) => timeChart(name, samples, [["", (each) => each[field]]], { format, marks });
  return h(
    "details",
    { class: "samples" },
    h("summary", null, "Second by second"),
    h(
      "div",
      { class: "charts" },
      chart("Attempts finished per second", "ended_per_s"),
      chart("Jobs ready", "ready"),
      chart("Jobs running", "held"),
      chart("Longest wait", "wait_ms", formatShortDuration),
      chart("Running time", "run_ms", formatShortDuration),
    ),
  );
}
