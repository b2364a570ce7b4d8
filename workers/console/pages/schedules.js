// All schedules, with their next due times.

import { get, isAllowed } from "./api.js";
import { h } from "./dom.js";
import { emptyText, link, pageHeader, tabs } from "./components.js";
import { monthCalendar, timesText } from "./dates.js";
import { formatClock, formatNumber, zone } from "./format.js";
import { loadList, scheduleList } from "./schedule_list.js";

export { enter } from "./schedule_list.js";

export const topic = "schedules";
export const title = () => "Schedules";

const VIEWS = { "": "List", hours: "Next 24 hours", month: "Month" };
const EVENTS_SHOWN = 4; // on one day; the others are folded
const ROWS_MAX = 100; // of the hours, and in the fold of a day; more are not loaded again by themselves either

export async function load({ query }) {
  const shown = query.get("view");
  if (shown === "hours") {
    const hours = await get("/api/v1/calendar");
    return { shown, hours, isSettled: hours.schedules.length > ROWS_MAX };
  }
  if (shown !== "month") return { shown: "", ...(await loadList(query)) };
  const found = await get(`/api/v1/calendar/month?${new URLSearchParams({ month: query.get("month") ?? "", zone })}`);
  return { shown, where: zone, ...found, isSettled: Object.values(found.days).some((day) => day.length > ROWS_MAX) };
}

export function view(data, { query }, tools) {
  const tab = ([name, title]) => ({
    title,
    path: `/schedules${name && `?view=${name}`}`,
    isCurrent: name === data.shown,
  });
  return [
    pageHeader(
      "Schedules",
      isAllowed("/api/v1/schedules") && [
        h("a", { class: "button", href: "/schedules/new?once" }, "Send once"),
        h("a", { class: "button strong", href: "/schedules/new?blank" }, "New schedule"),
      ],
    ),
    tabs("Views of the schedules", Object.entries(VIEWS).map(tab)),
    data.schedules && scheduleList(data, query, tools),
    data.hours && byHour(data.hours),
    data.month && [
      byDay(data, tools.go),
      h("p", { class: "quiet" }, "These due times are still to come. Past runs are on the page of each schedule."),
    ],
  ];
}

function byDay({ month, days, where }, go) {
  const contentOf = (day) => {
    const events = (days[day] ?? [])
      .toSorted((a, b) => a.more - b.more || a.times[0] - b.times[0])
      .slice(0, ROWS_MAX)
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
    const more = (days[day]?.length ?? 0) - events.length;
    if (more > rest.length) rest.push(h("small", null, `and ${formatNumber(more - rest.length)} others`));
    return [events, more > 1 ? h("details", null, h("summary", null, `${formatNumber(more)} more`), rest) : rest];
  };
  return monthCalendar(month, where, contentOf, (other) => go(`/schedules?view=month&month=${other}`));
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
      h(
        "caption",
        null,
        `Due times by hour, in ${zone}`,
        schedules.length > ROWS_MAX && `; the first ${ROWS_MAX} of ${formatNumber(schedules.length)} schedules`,
      ),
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
        schedules.slice(0, ROWS_MAX).map(({ name, counts }) =>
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
