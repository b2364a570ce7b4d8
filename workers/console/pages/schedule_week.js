// The seven days above the calendar's list, each with its totals and some of its messages.

import { stateLabel } from "./components.js";
import { get } from "./api.js";
import { addDays, formatDay, weekdayOf } from "./dates.js";
import { h } from "./dom.js";
import { formatClock, formatNumber } from "./format.js";
import { pathWith } from "./schedule_parts.js";

const FAST_MS = 500; // totals that take longer are not counted again for every change
const REST_FACTOR = 10; // they are then kept for this many times as long as they took

let week = null; // {asked, totals, samples, error, page, isLoading, keptUntil}

export function forgetWeek() {
  week = null;
}

/** Monday to Sunday. If the chosen days continue into the next week, the strip begins with them. */
export function daysAround({ day, lastDay }) {
  const monday = addDays(day, -weekdayOf(day));
  const first = lastDay > addDays(monday, 6) ? day : monday;
  return Array.from({ length: 7 }, (_, offset) => addDays(first, offset));
}

/** Count the week in the background, after the list has loaded, so that it never delays the list. */
async function countWeek(days, page, query, draw) {
  const filters = { search: query.get("search") ?? "", name: query.get("name") ?? "", pipelines: page.pipelines };
  const asked = String(new URLSearchParams({ day: days[0], last_day: days[6], zone: page.zone, ...filters }));
  if (week?.asked !== asked) week = { asked, totals: {}, samples: {}, keptUntil: 0 };
  const current = week;
  if (!page.at) Object.assign(current.totals, page.day_totals);
  if (!page.totals || current.page === page || current.isLoading || Date.now() < current.keptUntil) return;
  Object.assign(current, { page, isLoading: true });
  const began = Date.now();
  try {
    const summary = await get(`/api/v1/due-times?${asked}&totals=true&fold=true&limit=1`);
    current.totals = summary.day_totals;
    current.samples = summary.day_samples;
    current.error = "";
  } catch (error) {
    current.error = error.message;
  }
  const tookMs = Date.now() - began;
  Object.assign(current, { isLoading: false, keptUntil: tookMs > FAST_MS ? Date.now() + REST_FACTOR * tookMs : 0 });
  if (current === week) draw();
}

export function weekStrip(page, query, draw) {
  const days = daysAround(page);
  countWeek(days, page, query, draw);
  const total = ([outcome, count]) =>
    h("small", { "data-state": outcome }, h("b", null, formatNumber(count)), " ", h("span", null, stateLabel(outcome)));
  const sample = ({ at_unix_ms: at, text }) =>
    h("small", { class: "sample", title: text }, formatClock(at, page.zone), " ", h("bdi", null, text));
  const cell = (day) => {
    const totals = week.totals[day] && Object.entries(week.totals[day]);
    return h(
      "a",
      {
        href: pathWith(query, { view: "day", day, last_day: "", at: "", open: "" }),
        "aria-current": page.day <= day && day <= page.lastDay && "date",
      },
      h("strong", null, h("span", null, formatDay(day, { weekday: "short" })), " ", Number(day.slice(8))),
      totals?.length ? totals.map(total) : h("small", null, totals ? "none" : "…"),
      week.samples[day]?.map(sample),
    );
  };
  return [
    h("div", { class: "week", role: "group", "aria-label": "Runs by day" }, days.map(cell)),
    week.error && h("p", { class: "quiet" }, `The totals of the week may be out of date: ${week.error}`),
  ];
}
