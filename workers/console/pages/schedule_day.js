// The due times of all schedules on one day, with what was sent or will be.

import { get, isAllowed } from "./api.js";
import { badge, emptyText, link, table } from "./components.js";
import { addDays, formatDay, pager, todayIn, wallTime } from "./dates.js";
import { h } from "./dom.js";
import { formatNumber, plural, zone } from "./format.js";
import { pageOf } from "./runs.js";
import { rowButtons, selectionBar, selectionColumn, selectWithin } from "./schedule_occurrences.js";
import { choice, filterForm, messageOf, pageLinks, pathWith, tagLinks } from "./schedule_parts.js";

const NAMES_SHOWN = 10;
const LATE_MS = 60_000;
const OUTCOMES = {
  "": "all",
  "failed expired missed": "failed, expired or missed",
  done: "done",
  "waiting running": "waiting or running",
  planned: "planned",
  moved: "moved",
  "paused skipped cancelled": "paused, skipped or cancelled",
};
const ZONES = ["UTC", ...Intl.supportedValuesOf("timeZone")];

let counted = ""; // the list whose totals are on the page

export const forgetDay = () => {
  counted = "";
  selectWithin("");
};

/** The totals need the outcome of every run, so a new list is first given to `show` without them. */
export async function loadDay(query, show) {
  const asked = new URLSearchParams({ zone: query.get("zone") || zone });
  for (const name of ["day", "search", "name"]) if (query.get(name)) asked.set(name, query.get(name));
  for (const each of query.get("outcome")?.split(" ") ?? []) if (each) asked.append("outcome", each);
  selectWithin(String(asked));
  if (query.get("after")) asked.set("after", query.get("after"));
  const subject = JSON.stringify(["zone", "day", "search", "name"].map((name) => asked.get(name)));
  if (subject !== counted) {
    const first = await get(`/api/v1/due-times?${asked}`);
    if (!show(first)) return first;
  }
  const page = await get(`/api/v1/due-times?${asked}&totals=true`);
  counted = subject;
  // The end of a run is no change of its schedule.
  return { ...page, hasSamples: Boolean(page.totals.waiting || page.totals.running) };
}

export function dayList(page, query, tools) {
  const { go } = tools;
  const mayEdit = isAllowed("/api/v1/schedules");
  const { day, zone: where, due_times: times, count } = page;
  const today = todayIn(where);
  const pathOf = (other) => pathWith(query, { view: "day", day: other });
  const near = { Yesterday: -1, Today: 0, Tomorrow: 1 };
  const nearLink = ([label, step]) => {
    const other = addDays(today, step);
    return h("a", { class: "button small", href: pathOf(other), "aria-current": other === day && "date" }, label);
  };
  const zones = Object.fromEntries([where, ...ZONES].map((each) => [each, each]));
  const outcome = query.get("outcome") ?? "";
  const only = query.get("name");
  const caption = `${count > times.length ? `${times.length} of ` : ""}${plural(count, "occurrence")}, in ${where}`;
  return [
    h(
      "div",
      { class: "days" },
      pager(formatDay(day), "day", (step) => go(pathOf(addDays(day, step)))),
      h("div", { class: "acts" }, Object.entries(near).map(nearLink)),
    ),
    filterForm(
      query,
      go,
      h(
        "label",
        null,
        "Day",
        h("input", { type: "date", name: "day", value: day, min: "1971-01-01", max: "8999-12-31" }),
      ),
      choice("Time zone", "zone", zones, where),
      choice("Outcome", "outcome", { ...OUTCOMES, [outcome]: OUTCOMES[outcome] ?? outcome }, outcome),
    ),
    totals(page, query),
    only && h("p", null, `Showing only schedule ${only}. `, link(pathWith(query, { name: "" }), "Show all")),
    mayEdit && count > 0 && selectionBar(page, tools),
    times.length
      ? h(
          "div",
          { class: "schedules" },
          table(
            caption,
            [...(mayEdit ? [selectionColumn(times, tools.draw)] : []), ...columns(page, query, tools)],
            times,
            (each) => `${each.name} ${each.at_unix_ms} ${each.id}`,
          ),
        )
      : emptyText(
          query.get("search") || query.get("outcome")
            ? "No matching occurrences."
            : "Nothing is scheduled for this day.",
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

function columns(page, query, tools) {
  const { day, zone: where } = page;
  const clock = (unixMs) => wallTime(unixMs, where).slice(11).replace(/:00$/, "");
  const moment = (unixMs) => `${formatDay(wallTime(unixMs, where).slice(0, 10))}, ${clock(unixMs)}`;
  const when = (unixMs) => (wallTime(unixMs, where).startsWith(day) ? clock(unixMs) : moment(unixMs));
  const time = ({ at_unix_ms: at, due_unix_ms: due, started_unix_ms: started, original_unix_ms: original, cause }) => [
    h("strong", null, h("time", { datetime: new Date(at).toISOString() }, clock(at))),
    due !== at && h("small", null, `for ${moment(due)}`),
    original > 0 && h("small", null, `originally ${when(original)}`),
    started > at + LATE_MS && h("small", null, `started ${when(started)}`),
    ["run", "backfill"].includes(cause) && h("small", null, "manual run"),
  ];
  const named = ({ name, title, is_removed: isRemoved, tags }) => [
    link(`/schedules/${name}`, h("bdi", null, title || name)),
    h("small", null, [title && name, isRemoved && "schedule removed"].filter(Boolean).join(" · ")),
    tagLinks(tags, query),
  ];
  const outcome = ({ id, outcome, note, at_unix_ms: at, ended_unix_ms: ended, moved_to_unix_ms: movedTo, by, why }) => [
    id ? link(pageOf(id), badge(outcome)) : badge(outcome),
    ended > at + LATE_MS && h("strong", { class: "ended" }, ` at ${when(ended - (ended % 60_000))}`),
    movedTo > 0 &&
      h(
        "small",
        null,
        link(pathWith(query, { day: wallTime(movedTo, where).slice(0, 10), outcome: "" }), `to ${when(movedTo)}`),
      ),
    note && h("small", null, note),
    (by || why) && h("small", { dir: "auto" }, [by && `by ${by}`, why].filter(Boolean).join(": ")),
  ];
  return [
    ["time", time],
    ["schedule", named],
    ["text", messageOf, "message"],
    ["outcome", outcome],
    ["", (line) => rowButtons(line, page, tools), "acts"],
  ];
}

function leftOut(sentence, names, query) {
  const links = names.slice(0, NAMES_SHOWN).map((name, at) => [at ? ", " : " ", link(pathWith(query, { name }), name)]);
  const more = names.length - links.length;
  return names.length > 0 && h("p", { role: "note" }, sentence, links, more > 0 && ` and ${formatNumber(more)} more`);
}
