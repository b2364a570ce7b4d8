// What a schedule would be if its draft were saved, as the console has worked it out.

import { runState } from "./approvals.js";
import { absoluteTime, beforeAndAfter } from "./components.js";
import { monthCalendar, timesText } from "./dates.js";
import { h } from "./dom.js";
import { toJson } from "./json.js";
import { pageOf } from "./runs.js";
import { changeRows, dueList, movesIt } from "./schedule_questions.js";

/** The rule in words, and its next due times, each with `buttonsOf(time)` if that is given.
 * `overdue` is a time that has passed, and whose run has not started. */
export function nextTimes(title, { after, error }, buttonsOf, overdue = 0) {
  const late = overdue > 0 && h("p", { class: "bad" }, "The run of ", absoluteTime(overdue), " is overdue.");
  return h(
    "aside",
    { "aria-live": "polite" },
    h("h2", null, title),
    error
      ? h("p", { class: "bad" }, error)
      : [
          h("p", { class: "quiet" }, after.rule_words),
          late,
          dueList(after.next, 5, late ? null : undefined, buttonsOf),
        ],
  );
}

/** A month with the coming due times, and the outcomes in the days of a grid. */
export function scheduleMonth(preview, past, isPaused, show) {
  const contentOf = (day) => {
    const [run, due] = [past.find((each) => each.day === day)?.run, !isPaused && preview.days[day]];
    return [
      run && h("a", { class: "event", href: pageOf(run.id), "data-state": runState(run) }, runState(run)),
      due && h("span", { class: "event", "data-state": "waits" }, timesText(due, preview.zone)),
    ];
  };
  return monthCalendar(preview.month, preview.zone, contentOf, show);
}

/** Before and after, side by side. `settings` are those that were sent, so they are not encoded yet.
 * `defaults` are the arguments that are left out, as [label, text]. */
export function comparison({ before, after, changes }, settings, schema, defaults, isNow) {
  const isMoved = toJson(before?.next) !== toJson(after.next) || movesIt(changes);
  const rows = [
    ...changeRows(changes, settings, schema),
    ...defaults.map(([label, text]) => [label, "", text]),
    isMoved && ["When", before?.rule_words, isNow ? "Once, now" : after.rule_words],
    isMoved && !isNow && !after.paused && ["Next", before && dueList(before.next, 3), dueList(after.next, 3)],
  ].filter(Boolean);
  return [
    beforeAndAfter(before ? rows : rows.map(([label, , fresh]) => [label, fresh])),
    before &&
      h("p", { class: "quiet" }, "All other settings are unchanged.", after.paused && " The schedule stays paused."),
  ];
}
