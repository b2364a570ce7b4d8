// Dead and retrying jobs by their kind of error.

import { get } from "./api.js";
import { h } from "./dom.js";
import { countChart } from "./charts.js";
import { emptyText, foldedLine, link, notify, pageHeader, relativeTime, table } from "./components.js";
import { formatNumber, hasVariants, plural } from "./format.js";
import { icon } from "./icons.js";
import { coloured } from "./terminal_text.js";
import { groupButton, jobsLink, readMessages } from "./error_causes.js";
import { DECISIONS } from "./journal.js";
import { planButton } from "./plan_dialog.js";
import { unsentLink } from "./schedule_parts.js";

const MESSAGES_SHOWN = 8;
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

function suspendedLine(group, { refresh }) {
  const decide = (choice) =>
    planButton(
      DECISIONS[choice],
      `/api/v1/jobs/${group.sample}/resolve/all`,
      { choice },
      {
        subject: group.name,
        done: ({ done }) =>
          notify(`${DECISIONS[choice]}: ${plural(done, `${group.name} job`)} ${done === 1 ? "continues" : "continue"}`),
        onDone: refresh,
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
  const jobs = (state, text) => jobsLink(group, state, text);
  const these = group.dead === 1 ? "this one" : `these ${formatNumber(group.dead)}`;
  const act = (verb, action) => groupButton(`${verb} ${these}`, group, action, refresh);
  const wake = groupButton(`Run ${plural(group.retrying, "retrying job")} now`, group, "wake", refresh);
  const readSample = async () => {
    const [found, dead, later] = await Promise.all([
      get(`/api/v1/jobs/${group.sample}/cause`).catch((error) => ({ cause: error.message })),
      ...["dead", "later"].map((state) => (hasVariants(group) ? readMessages(group, state) : [])),
    ]);
    causes.set(group.id, {
      job: group.sample,
      failedAt: group.last_unix_ms,
      dead: group.dead,
      retrying: group.retrying,
      cause: found.cause || "This job has changed in the meantime.",
      messages: { dead, later },
    });
    draw();
  };
  const ontoggle = (event) => (event.currentTarget.open ? readSample() : causes.delete(group.id));
  const sample = causes.get(group.id);
  // New failures do not replace a traceback that somebody is reading, but its job may be gone after a retry.
  if (sample && (group.dead < sample.dead || group.retrying < sample.retrying / 2)) {
    Object.assign(sample, { dead: group.dead, retrying: group.retrying });
    readSample();
  }
  const [main, ...others] = [
    group.dead > 0 && (unsent ? unsentLink([unsent]) : act("Retry", "retry")),
    group.retrying > 0 && wake,
    group.retrying > 0 && groupButton("End retries", group, "end-retries", refresh),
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
        h(
          "h3",
          null,
          "Traceback of the latest failure ",
          h("small", null, relativeTime(sample?.failedAt ?? group.last_unix_ms)),
        ),
        sample ? h("pre", { tabindex: 0 }, coloured(sample.cause)) : h("p", { class: "quiet" }, "Loading…"),
        hasVariants(group) && [
          h("p", { class: "quiet" }, "Numbers, paths and quoted names can differ between these jobs."),
          sample &&
            Object.entries(sample.messages).map(([state, counts]) =>
              messageList(group, state, counts, !unsent, () => Promise.all([refresh(), readSample()])),
            ),
        ],
      ),
      countChart("Jobs by the time of their last failure", times, group.counts),
    ),
    h(
      "div",
      { class: "acts" },
      link(`/jobs/${sample?.job ?? group.sample}`, "Show this job"),
      others,
      group.dead > 0 && act("Delete", "discard"),
    ),
  );
  line.querySelector("details").ontoggle = ontoggle;
  return line;
}

/** The messages of a group's jobs in one state, from the counts for some or all of them. */
function messageList(group, state, messages, mayRetry, onDone) {
  const counts = messages.slice(0, MESSAGES_SHOWN);
  const [total, word] = state === "dead" ? [group.dead, "dead"] : [group.retrying, "retrying"];
  const rest = counts.reduce((left, [, count]) => left - count, total);
  const button = (text) =>
    state === "dead"
      ? mayRetry && groupButton("Retry these", group, "retry", onDone, text)
      : groupButton("Run these now", group, "wake", onDone, text);
  const item = (count, ...text) =>
    h("li", null, h("strong", null, `${formatNumber(count)} ${word}`), " ", h("span", { class: "acts" }, text));
  return h(
    "ul",
    { class: "counts" },
    counts.map(([text, count]) => item(count, jobsLink(group, state, h("bdi", null, text), text), button(text))),
    rest > 0 && item(rest, "with other messages, or not examined"),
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
