// Dead and retrying jobs by their kind of error.

import { get } from "./api.js";
import { h } from "./dom.js";
import { countChart } from "./charts.js";
import { actionButton, emptyText, foldedLine, link, notify, pageHeader, relativeTime, table } from "./components.js";
import { formatNumber, plural } from "./format.js";
import { icon } from "./icons.js";
import { coloured } from "./terminal_text.js";
import { decisionChange, decisionLabel, checkedJobChange, countList, jobChange } from "./questions.js";
import { unsentLink } from "./schedule_parts.js";

const causes = new Map(); // the tracebacks and messages of the opened groups

export const topic = "jobs";
export const title = () => "Errors";
export const enter = () => causes.clear();
export const load = ({ query }) => get(`/api/v1/errors?${query}`);

/** @param {Loaded<typeof load>} data */
export function view({ groups, times, suspended, failed_pushes: pushes }, { query }, tools) {
  const sum = (field) => groups.reduce((all, group) => all + group[field], 0);
  const only = [...query.values()].join(", ");
  return [
    pageHeader(only ? `Errors of ${only}` : "Errors", only ? link("/errors", "Show all") : null),
    groups.length > 0 &&
      h(
        "p",
        { class: "quiet" },
        `${["dead", "retrying"]
          .filter(sum)
          .map((state) => plural(sum(state), `${state} job`))
          .join(" and ")}, in ${plural(groups.length, "kind")} of error`,
      ),
    groups.length + suspended.length > 0
      ? h(
          "ul",
          { class: "needs card", "data-key": "errors" },
          suspended.map((group) => suspendedLine(group, tools)),
          groups.map((group) => errorLine(group, times, pushes[group.id], tools)),
        )
      : emptyText("There are no dead or retrying jobs. ", link("/functions", "Show the failures of the last day"), "."),
  ];
}

const sign = (state, name) => h("span", { class: "sign", "data-state": state }, icon(name));
const heading = (name, ...error) => h("h2", null, name, " ", h("code", null, error));
const placeOf = ({ name, queue }) =>
  h(
    "p",
    null,
    "Function ",
    link(`/functions/${encodeURIComponent(name)}`, name),
    " in queue ",
    link(`/queues/${queue}`, queue),
  );

/** Whether the jobs of a group may have other messages than its latest one. */
export const hasVariants = (group) => group.message !== group.text && group.dead + group.retrying > 1;

function suspendedLine(group, { refresh }) {
  const decide = (choice) =>
    actionButton(
      decisionLabel(choice),
      `/api/v1/jobs/${group.sample}/resolve/all`,
      { choice },
      {
        question: `${decisionLabel(choice)} for all ${group.name} jobs with this cause, in all queues?`,
        details: async () => {
          const { journal } = await get(`/api/v1/jobs/${group.sample}/details`);
          const { suspended } = await get(`/api/v1/errors?${new URLSearchParams({ name: group.name })}`);
          const alike = suspended.filter(({ cause }) => cause === group.cause);
          const subject = plural(
            alike.reduce((sum, { count }) => sum + count, 0),
            "job",
          );
          return [
            h("p", { class: "quiet" }, group.cause),
            countList(alike.map(({ name, queue, count }) => [`${name} in queue ${queue}`, count])),
            decisionChange(
              choice,
              subject,
              journal,
              "These values are from one example job. Other jobs may have different values.",
            ),
          ];
        },
        subject: group.name,
        onDone: ({ done }) => {
          notify(
            `${decisionLabel(choice)}: ${plural(done, `${group.name} job`)} ${done === 1 ? "continues" : "continue"}`,
          );
          return refresh();
        },
        rights: "/api/v1/jobs/resolve",
      },
    );
  // Of several choices, none is safe without reading the details.
  const [main, others] =
    group.choices.length === 1 ? [decide(group.choices[0]), []] : [null, group.choices.map(decide)];
  return foldedLine(
    { class: "need error", "data-key": group.sample },
    sign("warning", "alert"),
    heading(group.name, group.cause),
    [
      h("span", null, `${formatNumber(group.count)} suspended`),
      h("small", null, "since ", relativeTime(group.first_unix_ms)),
      main ?? h("a", { class: "button", href: `/jobs/${group.sample}` }, "Decide…"),
    ],
    h("p", null, group.cause),
    placeOf(group),
    h("div", { class: "acts" }, others, link(`/jobs/${group.sample}`, "Show an example job")),
  );
}

/** @param {Loaded<typeof load>["groups"][number]} group */
function errorLine(group, times, unsent, { refresh, draw }) {
  const jobs = (state, text) =>
    link(`/jobs?${new URLSearchParams({ queue: group.queue, state, error: group.id })}`, text);
  const readMessages = () => get(`/api/v1/errors/${group.id}/messages?until_unix_ms=${group.last_unix_ms}`);
  const these = group.dead === 1 ? "this one" : `these ${formatNumber(group.dead)}`;
  const act = (verb, action, rights) =>
    actionButton(
      `${verb} ${these}`,
      `/api/v1/errors/${group.id}/${action}`,
      { until_unix_ms: group.last_unix_ms },
      {
        subject: group.name,
        question: `${verb} ${plural(group.dead, `dead ${group.name} job`)}?`,
        details: async () => [
          messageList(await readMessages(), group.dead),
          await checkedJobChange(
            action === "discard" ? "delete" : "retry",
            `/api/v1/errors/${group.id}/retry`,
            { until_unix_ms: group.last_unix_ms },
            plural(group.dead, "job"),
            "dead",
          ),
        ],
        onDone: refresh,
        queue: group.queue,
        rights,
      },
    );
  const wake = actionButton(
    `Run ${plural(group.retrying, "retrying job")} now`,
    `/api/v1/errors/${group.id}/wake`,
    { until_unix_ms: group.last_unix_ms },
    {
      question: `Run ${plural(group.retrying, `retrying ${group.name} job`)} now?`,
      details: jobChange("wake", plural(group.retrying, "job"), "waiting for a retry"),
      onDone: refresh,
      rights: "/api/v1/jobs/wake",
      subject: group.name,
    },
  );
  const ontoggle = async (event) => {
    if (!event.currentTarget.open) return;
    const [found, messages] = await Promise.all([
      get(`/api/v1/jobs/${group.sample}/cause`).catch((error) => ({ cause: error.message })),
      hasVariants(group) ? readMessages().catch(() => ({})) : {},
    ]);
    causes.set(group.id, {
      job: group.sample,
      cause: found.cause || "This job has changed in the meantime.",
      messages,
    });
    draw();
  };
  const sample = causes.get(group.id);
  const [main, ...others] = [
    group.dead > 0 && (unsent ? unsentLink([unsent]) : act("Retry", "retry", "/api/v1/jobs/retry")),
    group.retrying > 0 && wake,
  ].filter(Boolean);
  const line = foldedLine(
    { class: "need error", "data-key": group.id },
    group.dead ? sign("error", "alert") : sign("warning", "clock"),
    heading(group.name, hasVariants(group) && h("small", null, "latest: "), group.message || "(no error message)"),
    [
      group.dead > 0 && jobs("dead", `${formatNumber(group.dead)} dead`),
      group.retrying > 0 && jobs("later", `${formatNumber(group.retrying)} retrying`),
      group.first_failure_unix_ms > 0 &&
        h(
          "small",
          null,
          `first seen ${group.is_first_failure_exact ? "" : "about "}`,
          relativeTime(group.first_failure_unix_ms),
        ),
      main,
    ],
    h(
      "div",
      { class: "beside" },
      h(
        "div",
        { class: "part" },
        placeOf(group),
        group.origin && h("p", { class: "quiet" }, group.origin),
        hasVariants(group) && [
          h("p", { class: "quiet" }, "Numbers, paths and quoted names can differ between these jobs."),
          sample && messageList(sample.messages, group.dead),
        ],
        h("h3", null, "Traceback of the latest failure ", h("small", null, relativeTime(group.last_unix_ms))),
        sample ? h("pre", { tabindex: 0 }, coloured(sample.cause)) : h("p", { class: "quiet" }, "Loading…"),
      ),
      countChart("Jobs by the time of their last failure", times, group.counts),
    ),
    h(
      "div",
      { class: "acts" },
      link(`/jobs/${sample?.job ?? group.sample}`, "Show this job"),
      others,
      group.dead > 0 && act("Delete", "discard", "/api/v1/jobs/delete"),
    ),
  );
  line.querySelector("details").ontoggle = ontoggle;
  return line;
}

/** The messages of `total` dead jobs, from the counts for some or all of them. */
function messageList(messages, total) {
  const counts = Object.entries(messages);
  return countList(
    counts,
    counts.reduce((rest, [, count]) => rest - count, total),
  );
}

/** The groups in short, for the page of a function or a queue. */
export function errorTable(groups) {
  return table(
    "Dead and retrying jobs, grouped by error",
    [
      [
        "latest error",
        (group) =>
          link(
            `/errors?${new URLSearchParams({ queue: group.queue, name: group.name })}`,
            group.message || "(no error message)",
          ),
      ],
      ["function", (group) => group.name],
      ["dead", (group) => formatNumber(group.dead), "number"],
      ["retrying", (group) => formatNumber(group.retrying), "number"],
      ["last", (group) => link(`/jobs/${group.sample}`, relativeTime(group.last_unix_ms) || "job")],
    ],
    groups,
    (group) => group.id,
  );
}
