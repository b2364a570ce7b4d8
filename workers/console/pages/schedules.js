// All schedules, with their next due times.

import { get, isAllowed } from "./api.js";
import { h } from "./dom.js";
import {
  absoluteTime,
  actionButton,
  badge,
  emptyText,
  link,
  pageHeader,
  relativeTime,
  table,
  tabs,
} from "./components.js";
import { monthCalendar, timesText } from "./dates.js";
import { formatClock, zone } from "./format.js";

export const topic = "schedules";
export const title = () => "Schedules";

const VIEWS = { "": "List", hours: "Next 24 hours", month: "Month" };
const EVENTS_SHOWN = 4; // on one day; the others are folded

export async function load({ query }) {
  const shown = query.get("view");
  if (shown === "hours") return { shown, hours: await get("/api/calendar") };
  if (shown !== "month") return { shown: "", schedules: await get("/api/schedules") };
  return {
    shown,
    where: zone,
    ...(await get(`/api/calendar/month?${new URLSearchParams({ month: query.get("month") ?? "", zone })}`)),
  };
}

export function view(data, _route, { refresh, go }) {
  const tab = ([name, title]) => ({
    title,
    path: `/schedules${name && `?view=${name}`}`,
    isCurrent: name === data.shown,
  });
  return [
    pageHeader(
      "Schedules",
      isAllowed("/api/schedules") && h("a", { class: "button strong", href: "/schedules/new" }, "New schedule"),
    ),
    tabs("Views of the schedules", Object.entries(VIEWS).map(tab)),
    data.schedules && list(data.schedules, refresh),
    data.hours && byHour(data.hours),
    data.month && [
      byDay(data, go),
      h("p", { class: "quiet" }, "These due times are still to come. Past runs are on the page of each schedule."),
    ],
  ];
}

function byDay({ month, days, where }, go) {
  const contentOf = (day) => {
    const events = (days[day] ?? [])
      .toSorted((a, b) => a.more - b.more || a.times[0] - b.times[0])
      .map((due) =>
        h(
          "a",
          {
            class: "event",
            href: `/schedules/${due.name}`,
            title: `${due.name}: ${timesText(due, where)}`,
            "data-state": due.more ? "often" : "waits",
          },
          h("strong", null, due.more ? "4+ times" : timesText(due, where)),
          " ",
          due.name,
        ),
      );
    const rest = events.splice(EVENTS_SHOWN);
    return [events, rest.length > 1 ? h("details", null, h("summary", null, `${rest.length} more`), rest) : rest];
  };
  return monthCalendar(month, where, contentOf, (other) => go(`/schedules?view=month&month=${other}`));
}

function list(schedules, refresh) {
  const soon = schedules.toSorted(
    (a, b) => (a.next_unix_ms ?? Infinity) - (b.next_unix_ms ?? Infinity) || a.name.localeCompare(b.name),
  );
  return soon.length
    ? table(
        "By next due time",
        [
          ["schedule", (each) => [link(`/schedules/${each.name}`, each.name), driftMark(each.declared)]],
          ["runs", (each) => h("code", null, each.runs)],
          ["rule", (each) => each.rule_words],
          [
            `next, in ${zone}`,
            (each) =>
              each.paused
                ? badge("paused")
                : each.next_unix_ms
                  ? [absoluteTime(each.next_unix_ms), " ", h("small", null, relativeTime(each.next_unix_ms))]
                  : "never",
          ],
          ["skipped", (each) => each.state.skipped || "", "number"],
          ["missed", (each) => each.state.missed || "", "number"],
          [
            "",
            (each) => [
              actionButton(
                "Run now",
                `/api/schedules/${each.name}/run`,
                { revision: each.revision },
                {
                  question: `Run schedule ${each.name} now?`,
                  onDone: refresh,
                  done: each.pipeline
                    ? `The pipeline of ${each.name} is started`
                    : `The job of ${each.name} is enqueued`,
                },
              ),
              each.paused
                ? actionButton(
                    "Resume",
                    `/api/schedules/${each.name}/resume`,
                    { revision: each.revision },
                    { question: `Resume schedule ${each.name}?`, onDone: refresh },
                  )
                : actionButton("Pause", `/api/schedules/${each.name}/pause`, {}, { onDone: refresh }),
            ],
            "acts",
          ],
        ],
        soon,
      )
    : emptyText("There are no schedules yet.");
}

/** How often each schedule is due in each hour; darker cells mean more often. */
function byHour({ first_unix_ms: first, count_max: most, schedules }) {
  if (!schedules.length) return emptyText("Nothing is due in the next 24 hours.");
  const hours = schedules[0].counts.map((_, hour) => first + hour * 3_600_000);
  return h(
    "div",
    { class: "card hours", tabindex: 0, role: "region", "aria-label": "Due times by hour" },
    h(
      "table",
      null,
      h("caption", null, `Due times by hour, in ${zone}`),
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          h("th", { scope: "col" }, "Schedule"),
          hours.map((at) => h("th", { scope: "col" }, formatClock(at, zone).slice(0, 2))),
        ),
      ),
      h(
        "tbody",
        null,
        schedules.map(({ name, counts }) =>
          h(
            "tr",
            { "data-key": name },
            h("th", { scope: "row" }, link(`/schedules/${name}`, name)),
            counts.map((count) =>
              h("td", { "data-often": count && (count > 3 ? 2 : 1) }, count >= most ? `${most}+` : count || ""),
            ),
          ),
        ),
      ),
    ),
  );
}

/** Marks a schedule that differs from its source by more than a pause. */
function driftMark(declared) {
  if (!declared?.edits.some((each) => each.field !== "paused")) return null;
  return declared.conflicts.length ? h("small", { class: "bad" }, " conflict") : h("small", null, " edited");
}
