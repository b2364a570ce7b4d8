// What a schedule would be if its draft were saved, as the console has worked it out.

import { changedMembers, labelOf, valueText } from "./argument_fields.js";
import { formatDay, monthCalendar, timesText } from "./dates.js";
import { h } from "./dom.js";
import { formatClock, formatDuration, formatWeekday, zone } from "./format.js";
import { isEncoded, toJson } from "./json.js";
import { pageOf } from "./runs.js";
import { OVERLAP } from "./schedule_form.js";

const IN_RULE_WORDS = ["cron", "every_ms", "anchor", "at", "zone"];
const WORDS = { overlap: (each) => OVERLAP[each], forget_after_ms: (ms) => (ms ? formatDuration(ms) : "never") };

/** The rule in words, and its next due times. */
export function nextTimes(title, { after, error }) {
  return h(
    "aside",
    { "aria-live": "polite" },
    h("h2", null, title),
    error ? h("p", { class: "bad" }, error) : [h("p", { class: "quiet" }, after.rule_words), dueList(after.next, 5)],
  );
}

/** A month with the coming due times, and the outcomes in the days of a grid. */
export function scheduleMonth(preview, past, isPaused, show) {
  const contentOf = (day) => {
    const [run, due] = [past.find((each) => each.day === day)?.run, !isPaused && preview.days[day]];
    return [
      run && h("a", { class: "event", href: pageOf(run.id), "data-state": run.state }, run.state),
      due && h("span", { class: "event", "data-state": "waits" }, timesText(due, preview.zone)),
    ];
  };
  return monthCalendar(preview.month, preview.zone, contentOf, show);
}

/** Before and after, side by side. `settings` are those that were sent, so they are not encoded yet.
 * `defaults` are the arguments that are left out, as [label, text]. */
export function comparison({ before, after, changes, warnings }, settings, isPaused, schema, defaults) {
  const row = (label, old, fresh) =>
    h("tr", null, h("th", { scope: "row" }, label), before && h("td", null, old), h("td", { class: "after" }, fresh));
  const changeRow = ([path, old, fresh, words]) => {
    const text = typeof old !== typeof fresh && words(old) === words(fresh) ? toJson : words; // such as 1 and "1"
    return row(labelOf(path), text(old), text(fresh));
  };
  const change = ({ setting, before: old, after: stored }) => {
    const [group, ...name] = setting.split(".");
    const sent = settings[group]?.[name.join(".")];
    const fresh = isEncoded(stored) && sent !== undefined ? sent : stored;
    if (group === "args") return changedMembers(schema, name.join("."), old, fresh).map(changeRow);
    return changeRow([setting.replace(/_ms$/, ""), old, fresh, WORDS[setting] ?? valueText]);
  };
  const isMoved = toJson(before) !== toJson(after) || changes.some((each) => IN_RULE_WORDS.includes(each.setting));
  return [
    h(
      "table",
      { class: "comparison" },
      before &&
        h(
          "thead",
          null,
          h(
            "tr",
            null,
            ["Setting", "Before", "After"].map((each) => h("th", { scope: "col" }, each)),
          ),
        ),
      h(
        "tbody",
        null,
        isMoved && [
          row("When", before?.rule_words, after.rule_words),
          after.next && row("Next", before && dueList(before.next, 3), dueList(after.next, 3)),
        ],
        changes.filter(({ setting }) => !IN_RULE_WORDS.includes(setting) && !setting.includes(".@codec.")).map(change),
        defaults.map(([label, text]) => row(label, "", text)),
      ),
    ),
    before && h("p", { class: "quiet" }, "Everything else stays as it is.", isPaused && " The schedule stays paused."),
    warnings.map((each) => h("p", { class: "bad" }, sentence(each))),
  ];
}

/** A warning with a capital letter, and its times as the form shows them. */
const sentence = (text) =>
  text
    .replace(/^./, (first) => first.toUpperCase())
    .replace(/(\d{4}-\d\d-\d\d)T(\d\d:\d\d)[\d:.]*(Z|[+-][\d:]+)/g, (_, day, time) => `${time} on ${formatDay(day)}`);

function dueList(next, count) {
  if (!next.length) return h("p", { class: "bad" }, "It is never due again.");
  const item = ({ there, unix_ms: at, zone: own }) =>
    h(
      "li",
      null,
      h("span", null, formatDay(there.slice(0, 10))),
      " ",
      h("strong", null, there.slice(11, 19).replace(/:00$/, "")),
      " ",
      own !== zone && h("small", null, `${formatWeekday(at, zone)} ${formatClock(at, zone)} in ${zone}`),
    );
  return h("ol", { class: "due" }, next.slice(0, count).map(item));
}
