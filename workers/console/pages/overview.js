// What needs attention, and the state of the cluster.

import { get } from "./api.js";
import { h } from "./dom.js";
import { timeChart } from "./charts.js";
import { actionButton, badge, emptyText, link, relativeTime, section, table } from "./components.js";
import { formatDuration, formatNumber, formatShortDuration, formatTime, plural } from "./format.js";

const ROWS = 8;
const SEVERITIES = { error: "error", warning: "warning", waits: "waits for approval" };

export const topic = "all";
export const hasSamples = true;
export const title = () => "Overview";
export const load = () => get("/api/overview");

export function view(data, _route, { refresh }) {
  const needs = data.needs;
  const busiest = [...data.queues].sort((a, b) => weight(b) - weight(a)).slice(0, ROWS);
  const running = data.workers
    .flatMap((worker) => worker.jobs.map((job) => ({ ...job, worker: worker.name })))
    .filter((job) => job.started_unix_ms)
    .sort((a, b) => a.started_unix_ms - b.started_unix_ms);
  const soon = data.schedules.filter((each) => each.next_unix_ms).sort((a, b) => a.next_unix_ms - b.next_unix_ms);
  const chart = (name, field, format) =>
    timeChart(name, data.samples, [["", (each) => each[field]]], { format, marks: data.marks });
  const held = data.workers.reduce((sum, worker) => sum + worker.held, 0);
  const slots = data.workers.reduce((sum, worker) => sum + worker.slots, 0);
  return [
    h(
      "h1",
      { class: needs.length ? "" : "well" },
      needs.length ? `${plural(needs.length, "thing needs", "things need")} attention` : "All is well",
    ),
    h(
      "ul",
      { class: "needs" },
      needs.map((need) => card(need, refresh)),
    ),
    h(
      "div",
      { class: "charts" },
      chart("Ended per second", "ended_per_s"),
      chart("Jobs ready", "ready"),
      chart("Jobs running", "held"),
      chart("Longest wait", "wait_ms", formatShortDuration),
      chart("Running time", "run_ms", formatShortDuration),
    ),
    h(
      "div",
      { class: "two" },
      h(
        "div",
        null,
        section(
          "Queues",
          data.queues.length
            ? table(
                "The busiest queues",
                [
                  ["queue", (queue) => link(`/queues/${queue.name}`, queue.name)],
                  ["ready", (queue) => formatNumber(queue.ready), "number"],
                  ["running", (queue) => formatNumber(queue.held), "number"],
                  ["later", (queue) => formatNumber(queue.later + queue.parked), "number"],
                  [
                    "dead",
                    (queue) =>
                      queue.dead ? link(`/jobs?queue=${queue.name}&state=dead`, formatNumber(queue.dead)) : "0",
                    "number",
                  ],
                  ["", (queue) => (Object.keys(queue.shut).length ? badge("shut") : "")],
                ],
                busiest,
              )
            : emptyText(
                "No queue has jobs yet. Enqueue one with ",
                h("code", null, "coord job submit"),
                " or from a program.",
              ),
        ),
        section(
          "Running now",
          running.length
            ? table(
                `${plural(held, "job")} in ${plural(slots, "slot")} of ${plural(data.workers.length, "worker")}`,
                [
                  ["job", (job) => link(`/jobs/${job.id}`, job.name)],
                  ["for", (job) => formatDuration(Date.now() - job.started_unix_ms)],
                  ["progress", (job) => progressText(data.progress[job.id])],
                  ["worker", (job) => job.worker],
                ],
                running.slice(0, ROWS),
                (job) => job.id,
              )
            : emptyText(
                data.workers.length
                  ? `${plural(slots, "slot")} of ${plural(data.workers.length, "worker")} are free.`
                  : "No worker is running.",
              ),
        ),
      ),
      h(
        "div",
        null,
        section(
          "Next",
          soon.length
            ? table(
                "The next due times",
                [
                  ["schedule", (each) => link(`/schedules/${each.name}`, each.name)],
                  ["when", (each) => formatTime(each.next_unix_ms)],
                  ["", (each) => relativeTime(each.next_unix_ms)],
                ],
                soon.slice(0, ROWS),
              )
            : emptyText("No schedule is due."),
        ),
        section(
          "Cluster",
          h(
            "ul",
            { class: "plain" },
            data.head.map(({ text, bad }) => h("li", { class: bad ? "bad" : "" }, text)),
          ),
        ),
      ),
    ),
  ];
}

function card(need, refresh) {
  const isAboutDead = need.texts.some((text) => text.includes("dead"));
  return h(
    "li",
    { class: "need", "data-severity": need.severity, "data-key": `${need.kind} ${need.name}` },
    h(
      "div",
      null,
      h("h2", null, subject(need), " ", h("small", null, SEVERITIES[need.severity])),
      need.texts.map((text) => h("p", null, text)),
      need.details.map((text) => (isAboutDead ? text.split("\n").map(detail) : detail(text))),
    ),
    h(
      "div",
      { class: "acts" },
      need.offers.map((offer) =>
        actionButton(offer.label, offer.path, offer.body, {
          style: "strong",
          question: offer.question,
          onDone: refresh,
        }),
      ),
      need.kind === "queue" && isAboutDead ? link(`/errors?queue=${need.name}`, "Show the errors") : null,
      need.kind === "queue"
        ? link(`/jobs?queue=${need.name}${isAboutDead ? "&state=dead" : ""}`, "Show the jobs")
        : null,
    ),
  );
}

/** Details of a card; if they have several lines, only the first is shown until it is opened. */
function detail(text) {
  const lines = text.trim().split("\n");
  if (lines.length === 1) return h("p", { class: "quiet cause" }, text);
  return h("details", null, h("summary", null, lines[0]), h("pre", null, text));
}

/** What a card is about, with a link to its page. */
function subject({ kind, name, title: label }) {
  const title = name ? `${kind} ${label || name}` : kind;
  const page = {
    queue: `/queues/${name}`,
    schedule: `/schedules/${name}`,
    gate: `/gates/${name}`,
    pipeline: `/pipelines/${name}`,
    worker: "/workers",
    member: "/workers",
  }[kind];
  return page ? link(page, title) : title;
}

/** The progress that a job has reported. */
export function progressText(progress) {
  if (!progress) return "";
  const { done, total, message } = progress;
  const bar = total ? h("progress", { value: done, max: total, "aria-hidden": "true" }) : null;
  return [bar, total ? ` ${formatNumber(done)} of ${formatNumber(total)} ` : `${formatNumber(done)} `, message];
}

const weight = (queue) => queue.ready + queue.held + queue.later + queue.parked + queue.dead;
