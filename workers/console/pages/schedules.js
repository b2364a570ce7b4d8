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
  section,
  table,
} from "./components.js";
import { formatClock, zone } from "./format.js";

export const topic = "schedules";
export const title = () => "Schedules";

export async function load() {
  const [schedules, calendar] = await Promise.all([get("/api/schedules"), get("/api/calendar")]);
  return { schedules, calendar };
}

export function view({ schedules, calendar }, _route, { refresh }) {
  const soon = [...schedules].sort(
    (a, b) => (a.next_unix_ms ?? Infinity) - (b.next_unix_ms ?? Infinity) || a.name.localeCompare(b.name),
  );
  return [
    pageHeader(
      "Schedules",
      isAllowed("/api/schedules/set")
        ? h("a", { class: "button strong", href: "/schedules/new" }, "New schedule")
        : null,
    ),
    soon.length
      ? table(
          "By next due time",
          [
            ["schedule", (each) => [link(`/schedules/${each.name}`, each.name), driftMark(each.declared)]],
            ["runs", (each) => each.runs],
            ["rule", (each) => each.rule_words],
            [
              "next",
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
                  {},
                  {
                    question: `Run schedule ${each.name} now?`,
                    onDone: refresh,
                    done: each.pipeline
                      ? `The pipeline of ${each.name} is started`
                      : `The job of ${each.name} is enqueued`,
                  },
                ),
                each.paused
                  ? actionButton("Resume", `/api/schedules/${each.name}/resume`, {}, { onDone: refresh })
                  : actionButton("Pause", `/api/schedules/${each.name}/pause`, {}, { onDone: refresh }),
              ],
              "acts",
            ],
          ],
          soon,
        )
      : emptyText("There are no schedules yet."),
    calendar.schedules.length ? section("The next 24 hours", days(calendar)) : null,
  ];
}

/** How often each schedule is due in each hour; darker cells mean more often. */
function days({ first_unix_ms: first, count_max: most, schedules }) {
  const hours = schedules[0].counts.map((_, hour) => first + hour * 3_600_000);
  return h(
    "div",
    { class: "calendar", tabindex: 0, role: "region", "aria-label": "Due times by hour" },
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
          h("th", { scope: "col" }, "schedule"),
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
