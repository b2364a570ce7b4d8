// The calendar: the runs of all schedules on a day or a range of days, with what was sent or will be.

import { get, isAllowed } from "./api.js";
import { addApprovals, runState } from "./approvals.js";
import { badge, emptyText, link, stateLabel, table } from "./components.js";
import { addDays, formatDay, pager, todayIn, wallTime } from "./dates.js";
import { h } from "./dom.js";
import { chosenName, formatNumber, formatTime, plural, scheduleLabel, zone } from "./format.js";
import { runProgress } from "./run_progress.js";
import { pageOf } from "./runs.js";
import { outcomeOf, rowButtons, selectionBar, selectionColumn, selectWithin } from "./schedule_occurrences.js";
import {
  choice,
  DAYS_MAX,
  filterForm,
  isPipeline,
  messageOf,
  pageLinks,
  pathWith,
  runsText,
  tagLinks,
  textList,
  UNSENT,
} from "./schedule_parts.js";
import { daysAround, forgetWeek, weekStrip } from "./schedule_week.js";

const NAMES_SHOWN = 10;
const PIPELINES_KEY = "coord-calendar-pipelines"; // in localStorage
const LATE_MS = 60_000;
const OUTCOMES = {
  "": "all",
  [UNSENT]: "failed, expired or missed",
  "partly_failed stopped": "partly failed or stopped",
  done: "done",
  "waiting running sending": "waiting, running or sending",
  planned: "planned",
  moved: "moved",
  "paused skipped cancelled": "paused, skipped or cancelled",
};
const ZONES = ["UTC", ...Intl.supportedValuesOf("timeZone")];

let counted = ""; // the list whose totals are on the page

export const forgetDay = () => {
  counted = "";
  selectWithin("");
  forgetWeek();
};

/** The totals need the outcome of every run, so a new list is first given to `show` without them. */
export async function loadDay(query, show) {
  const asked = new URLSearchParams({ zone: query.get("zone") || zone });
  for (const name of ["day", "search", "name"]) if (query.get(name)) asked.set(name, query.get(name));
  for (const each of query.get("outcome")?.split(" ") ?? []) if (each) asked.append("outcome", each);
  const lastDay = lastDayOf(query);
  const at = Number(query.get("at"));
  if (lastDay) asked.set("last_day", lastDay);
  if (at) asked.set("at_unix_ms", String(at));
  const pipelines = localStorage.getItem(PIPELINES_KEY) !== "false" || asked.has("name");
  asked.set("pipelines", String(pipelines));
  const filters = String(asked);
  selectWithin(filters);
  asked.set("fold", String(!at));
  if (query.get("after")) asked.set("after", query.get("after"));
  const read = async (totals) => {
    const page = await get(`/api/v1/due-times?${asked}&totals=${totals}`);
    const complete = (group) => completeGroup(group, filters, group.at_unix_ms === Number(query.get("open")));
    const [groups] = await Promise.all([Promise.all(page.groups.map(complete)), addApprovals(page.due_times)]);
    return { ...page, groups, at, pipelines, lastDay: lastDay || page.day };
  };
  const subject = JSON.stringify(["zone", "day", "last_day", "search", "name"].map((name) => asked.get(name)));
  if (subject !== counted) {
    const first = await read(false);
    if (!show(first)) return first;
  }
  const page = await read(true);
  counted = subject;
  // The end of a run is no change of its schedule.
  return { ...page, hasSamples: Boolean(page.totals.waiting || page.totals.running) };
}

/** Add the lines of an open group, and count the runs that wait for approval separately.
 * @param {Schemas["TimeGroup"]} group */
async function completeGroup(group, filters, isOpen) {
  const mayWait = group.outcomes?.running && Object.keys(group.runs).some(isPipeline);
  if (!isOpen && !mayWait) return group;
  const lines = (await get(`/api/v1/due-times?${filters}&at_unix_ms=${group.at_unix_ms}`)).due_times;
  await addApprovals(lines);
  const approval = lines.filter((line) => runState(line) === "approval").length;
  const outcomes = mayWait
    ? { ...group.outcomes, running: group.outcomes.running - approval, approval }
    : group.outcomes;
  return { ...group, outcomes, lines: isOpen ? lines : undefined };
}

function pipelineSwitch(checked, refresh) {
  const onchange = ({ target }) => {
    localStorage.setItem(PIPELINES_KEY, String(target.checked));
    refresh();
  };
  const box = h("input", { type: "checkbox", name: "pipelines", checked, onchange, "data-own": true });
  return h("label", { class: "choice", "data-key": "pipelines" }, box, "Show pipelines");
}

/** The end of the range; "" for a single day, also if the first day was moved out of reach of the last. */
function lastDayOf(query) {
  const [first, last] = [query.get("day"), query.get("last_day")];
  return Date.parse(first) && first < last && last < addDays(first, DAYS_MAX) ? last : "";
}

/** The lines and the groups of a page by time. The lines of an opened group follow it. */
const rowsOf = ({ due_times: lines, groups }) =>
  [...lines, ...groups].sort((a, b) => a.at_unix_ms - b.at_unix_ms).flatMap((row) => [row, ...(row.lines ?? [])]);

/** @param {Loaded<typeof loadDay>} page */
export function dayList(page, query, tools) {
  const { go } = tools;
  const mayEdit = isAllowed("/api/v1/schedules");
  const { day, lastDay, zone: where, count } = page;
  const rows = rowsOf(page);
  const today = todayIn(where);
  const pathOf = (other) => pathWith(query, { view: "day", day: other, last_day: "", at: "", open: "" });
  const week = daysAround(page);
  const weekPath = pathWith(query, { day: week[0], last_day: week[6], at: "", open: "" });
  const dateField = (label, name, value, min, max) =>
    h("label", null, label, h("input", { type: "date", name, value, min, max }));
  const zones = Object.fromEntries([where, ...ZONES].map((each) => [each, each]));
  const outcome = query.get("outcome") ?? "";
  const only = query.get("name");
  const listed = page.groups.reduce((all, group) => all + group.count, page.due_times.length);
  const caption = `${count > listed ? `${formatNumber(listed)} of ` : ""}${plural(count, "run")}, in ${where}`;
  const title = formatDay(day) + (lastDay > day ? ` to ${formatDay(lastDay)}` : "");
  return [
    h(
      "div",
      { class: "days" },
      pager(title, "week", (step) => go(pathOf(addDays(day, 7 * step)))),
      day !== today && h("a", { class: "button", href: pathOf(today) }, "Today"),
      day === lastDay && h("a", { class: "button", href: weekPath }, "Whole week"),
      !only && pipelineSwitch(page.pipelines, tools.refresh),
    ),
    weekStrip(page, query, tools.draw),
    filterForm(
      query,
      go,
      dateField("First day", "day", day, "1971-01-01", "8999-12-31"),
      dateField("Last day", "last_day", lastDay > day ? lastDay : "", day, addDays(day, DAYS_MAX - 1)),
      choice("Time zone", "zone", zones, where),
      choice("Outcome", "outcome", { ...OUTCOMES, [outcome]: OUTCOMES[outcome] ?? outcome }, outcome),
    ),
    page.at > 0 &&
      h("p", null, `Showing only ${formatTime(page.at, where)}. `, link(pathWith(query, { at: "" }), "Show all")),
    only && h("p", null, `Showing only schedule ${only}. `, link(pathWith(query, { name: "" }), "Show all")),
    h("div", { class: "list-head" }, totals(page, query), mayEdit && count > 0 && selectionBar(page, tools)),
    rows.length
      ? h(
          "div",
          { class: "schedules calendar" },
          table(
            caption,
            [...(mayEdit ? [selectionColumn(rows, page, tools)] : []), ...columns(page, query, tools)],
            rows,
            (each) => `${each.name} ${each.at_unix_ms} ${each.id}`,
          ),
        )
      : query.get("search") || query.get("outcome")
        ? emptyText("No matching runs. ", link(pathWith(query, { search: "", outcome: "" }), "Clear the filters"), ".")
        : emptyText(
            "Nothing is scheduled. Choose another day",
            mayEdit && [", or ", link("/schedules/new?blank", "create a schedule")],
            ".",
          ),
    pageLinks(query, page.after, { day }),
    leftOut("These schedules run too often to be listed here:", page.frequent, query),
    leftOut("The history of these schedules may no longer include this day:", page.forgotten, query),
    day < today &&
      h(
        "p",
        { class: "quiet" },
        "Automatically deleted schedules are not listed. A “Send once” schedule is deleted after 30 days.",
      ),
  ];
}

/** How many due times have each outcome; each leads to the list of those. */
function totals({ day, totals: counts }, query) {
  const total = ([outcome, count]) => {
    const isCurrent = query.get("outcome") === outcome;
    return h(
      "a",
      {
        class: "chip dot",
        href: pathWith(query, { day, outcome: isCurrent ? "" : outcome }),
        "data-state": outcome,
        "aria-current": isCurrent && "true",
      },
      `${formatNumber(count)} ${outcome}`,
    );
  };
  return h(
    "div",
    { class: "acts outcomes", role: "group", "aria-label": "Totals by outcome" },
    counts ? Object.entries(counts).map(total) : h("small", null, "Counting…"),
  );
}

/** @param {Loaded<typeof loadDay>} page */
function columns(page, query, tools) {
  const { day, lastDay, zone: where } = page;
  const clock = (unixMs) => wallTime(unixMs, where).slice(11).replace(/:00$/, "");
  const moment = (unixMs) => `${formatDay(wallTime(unixMs, where).slice(0, 10))}, ${clock(unixMs)}`;
  const when = (unixMs) =>
    day === lastDay && wallTime(unixMs, where).startsWith(day) ? clock(unixMs) : moment(unixMs);
  /** @param {Schemas["DueTime"]} line */
  const time = ({ at_unix_ms: at, due_unix_ms: due, started_unix_ms: started, original_unix_ms: original, cause }) => [
    h("strong", null, h("time", { datetime: new Date(at).toISOString() }, when(at))),
    due > 0 && due !== at && h("small", null, `for ${moment(due)}`),
    original > 0 && h("small", null, `originally ${when(original)}`),
    started > at + LATE_MS && h("small", null, `started ${when(started)}`),
    ["run", "backfill"].includes(cause) && h("small", null, "manual run"),
  ];
  /** @param {Schemas["DueTime"]} line */
  const named = (line) => [
    link(`/schedules/${line.name}`, h("bdi", null, scheduleLabel(line))),
    h("small", null, [chosenName(line), line.is_removed && "schedule removed"].filter(Boolean).join(" · ")),
    tagLinks(line.tags, query),
  ];
  const outcome = ({
    id,
    outcome,
    is_overdue,
    approvals,
    note,
    progress,
    at_unix_ms: at,
    ended_unix_ms: ended,
    moved_to_unix_ms: movedTo,
    by,
    why,
  }) => [
    id
      ? link(pageOf(id), badge(runState({ id, outcome, approvals, note })))
      : badge(outcomeOf({ outcome, is_overdue })),
    ended > at + LATE_MS && h("strong", { class: "ended" }, ` at ${when(ended - (ended % 60_000))}`),
    movedTo > 0 &&
      h(
        "small",
        null,
        link(
          pathWith(query, { day: wallTime(movedTo, where).slice(0, 10), last_day: "", at: "", outcome: "" }),
          `to ${when(movedTo)}`,
        ),
      ),
    note && h("small", null, note),
    runProgress(progress),
    (by || why) && h("small", { dir: "auto" }, [by && `by ${by}`, why].filter(Boolean).join(": ")),
  ];
  const groupTitle = ({ at_unix_ms: at, runs, lines }) =>
    h(
      "a",
      {
        class: "fold",
        href: pathWith(query, { day, after: query.get("after"), open: !lines && at }),
        "aria-expanded": String(Boolean(lines)),
      },
      runsText(runs),
    );
  const groupTexts = ({ at_unix_ms: at, count, texts, lines }) =>
    !lines
      ? textList(Object.entries(texts), count)
      : lines.length < count && [
          `The first ${lines.length} are below. `,
          link(pathWith(query, { day, at, open: "" }), `Show all ${formatNumber(count)}`),
        ];
  const groupOutcome = ({ outcomes, overdue, note }) => [
    Object.entries({ overdue, ...outcomes, planned: (outcomes?.planned ?? 0) - overdue }).map(
      ([state, count]) =>
        count > 0 && [
          h("span", { class: "badge", "data-state": state }, `${formatNumber(count)} ${stateLabel(state)}`),
          " ",
        ],
    ),
    note && h("small", null, note),
  ];
  const either = (ofLine, ofGroup) => (row) => (row.count ? ofGroup(row) : ofLine(row));
  return [
    ["time", time],
    ["schedule", either(named, groupTitle)],
    ["text", either(messageOf, groupTexts), "message"],
    ["outcome", either(outcome, groupOutcome)],
    ["", (row) => rowButtons(row, page, tools), "acts"],
  ];
}

function leftOut(sentence, names, query) {
  const links = names.slice(0, NAMES_SHOWN).map((name, at) => [at ? ", " : " ", link(pathWith(query, { name }), name)]);
  const more = names.length - links.length;
  return names.length > 0 && h("p", { role: "note" }, sentence, links, more > 0 && ` and ${formatNumber(more)} more`);
}
