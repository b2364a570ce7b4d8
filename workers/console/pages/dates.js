// Calendar dates as text, such as "2027-03-01", and a month of them as a table.

import { range, WEEKDAYS } from "./cron.js";
import { h } from "./dom.js";
import { formatClock, formatDate } from "./format.js";
import { icon } from "./icons.js";

const DAY_MS = 86_400_000;

/** What the clocks of a zone show at a time, such as "2027-03-01T17:00:00". Throws for an unknown zone. */
export const wallTime = (unixMs, zone) =>
  new Date(unixMs).toLocaleString("sv-SE", { timeZone: zone }).replace(" ", "T");

export const todayIn = (zone) => wallTime(Date.now(), zone).slice(0, 10);
export const addDays = (day, count) => new Date(Date.parse(day) + count * DAY_MS).toISOString().slice(0, 10);

/** From 0 for Monday. */
export const weekdayOf = (day) => (new Date(day).getUTCDay() + 6) % 7;

/** A date in words, or only some of its parts.
 * @param {Intl.DateTimeFormatOptions} [parts] */
export const formatDay = (day, parts) =>
  parts ? new Date(day).toLocaleDateString("en-GB", { timeZone: "UTC", ...parts }) : formatDate(day);

/** The due times of one day. */
export const timesText = ({ times, more }, where) =>
  more ? `from ${formatClock(times[0], where)}` : times.map((each) => formatClock(each, where)).join(" ");

/** A title between buttons that call `move` with -1 and 1. */
export function pager(title, unit, move) {
  const button = (word, side, step) =>
    h("button", { type: "button", "aria-label": `${word} ${unit}`, onclick: () => move(step) }, icon(side));
  return h("div", { class: "pager" }, h("h2", null, title), button("Previous", "left", -1), button("Next", "right", 1));
}

/** A month such as "2027-03", with `contentOf(day)` in each day; `show(month)` is called for another one. */
export function monthCalendar(month, zone, contentOf, show) {
  const [first, today] = [`${month}-01`, todayIn(zone)];
  const weeks = range(0, 5)
    .map((week) => range(0, 6).map((at) => addDays(first, week * 7 + at - weekdayOf(first))))
    .filter((week) => week.some((day) => day.startsWith(month)));
  const cell = (day) =>
    day.startsWith(month)
      ? h(
          "td",
          { "data-day": day, "aria-current": day === today && "date" },
          h("time", { datetime: day }, Number(day.slice(8))),
          contentOf(day),
        )
      : h("td", null);
  return h(
    "section",
    { class: "card month" },
    pager([formatDay(first, { month: "long", year: "numeric" }), " ", h("small", null, zone)], "month", (step) =>
      show(addDays(first, step < 0 ? -1 : 31).slice(0, 7)),
    ),
    h(
      "table",
      null,
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          WEEKDAYS.map((name) => h("th", { scope: "col" }, name)),
        ),
      ),
      h(
        "tbody",
        null,
        weeks.map((week) => h("tr", null, week.map(cell))),
      ),
    ),
  );
}
