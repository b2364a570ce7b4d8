// The details of the plans that change schedules: a table of before and after, and the unfinished runs.

import { runState } from "./approvals.js";
import { changedMembers, labelOf, valueText } from "./argument_fields.js";
import { absoluteTime, badge, beforeAndAfter } from "./components.js";
import { formatDay } from "./dates.js";
import { h } from "./dom.js";
import {
  formatClock,
  formatDuration,
  formatNumber,
  formatWeekday,
  formatDue,
  plural,
  sentence,
  zone,
} from "./format.js";
import { isEncoded, toJson } from "./json.js";
import { OVERLAP } from "./schedule_form.js";
import { runsText } from "./schedule_parts.js";

const IN_RULE_WORDS = ["cron", "every_ms", "anchor", "repeat", "start", "at", "zone"];
const WORDS = { overlap: (each) => OVERLAP[each], forget_after_ms: (ms) => (ms ? formatDuration(ms) : "never") };
const LABELS = { title: "Schedule title" }; // the message may have a title too
const OCCURRENCES_SHOWN = 8;

/** A due time as the form shows it. */
export const dueText = ({ there, zone: own }) =>
  `${formatDay(there.slice(0, 10))}, ${there.slice(11, 19).replace(/:00$/, "")} (${own})`;

/** The first due times. */
export function dueList(next, count, none = h("p", { class: "bad" }, "There are no upcoming runs."), buttonsOf = null) {
  if (!next.length) return none;
  const item = ({ there, unix_ms: at, zone: own }) =>
    h(
      "li",
      null,
      h("span", null, formatDay(there.slice(0, 10))),
      " ",
      h("strong", null, there.slice(11, 19).replace(/:00$/, "")),
      " ",
      own !== zone && h("small", null, `${formatWeekday(at, zone)} ${formatClock(at, zone)} in ${zone}`),
      buttonsOf && h("div", { class: "acts" }, buttonsOf(at)),
    );
  return h("ol", { class: "due" }, next.slice(0, count).map(item));
}

/** Whether some changes are of the times. */
export const movesIt = (changes) => changes.some((each) => IN_RULE_WORDS.includes(each.setting));

/** Changed settings other than the times, as [label, before, after]. `sent` are the settings before their encoding. */
export function changeRows(changes, sent = {}, schema = null) {
  const row = (label, old, fresh, words) => {
    const text = typeof old !== typeof fresh && words(old) === words(fresh) ? toJson : words; // such as 1 and "1"
    return [label, text(old), text(fresh)];
  };
  const rows = ({ setting, before: old, after: stored }) => {
    const [group, ...name] = setting.split(".");
    const plain = sent[group]?.[name.join(".")];
    const fresh = isEncoded(stored) && plain !== undefined ? plain : stored;
    if (group === "args")
      return changedMembers(schema, name.join("."), old, fresh).map(([path, was, is, words]) =>
        row(labelOf(path), was, is, words),
      );
    return [row(LABELS[setting] ?? labelOf(setting.replace(/_ms$/, "")), old, fresh, WORDS[setting] ?? valueText)];
  };
  return changes
    .filter(({ setting }) => !IN_RULE_WORDS.includes(setting) && !setting.includes(".@codec."))
    .flatMap(rows);
}

/** What an edit does to the occurrences near the present. Those among the warnings are shown there. */
export function occurrenceList(occurrences, warnings = []) {
  const texts = occurrences.map(({ text }) => text).filter((text) => !warnings.includes(text));
  const isAffected = occurrences.some(({ effect }) => effect !== "unchanged");
  return isAffected && list(texts.slice(0, OCCURRENCES_SHOWN), texts.length, sentence);
}

/** A checkbox that keeps its state when the plan is shown again. */
export const choice = (name, label, checked = true, attributes = {}) =>
  h(
    "label",
    { class: "choice", "data-key": name },
    h("input", { type: "checkbox", name, checked, ...attributes }),
    label,
  );

/** The details of a plan that changes schedules, with the choices that it allows.
 *
 * @param {{details: any}} plan
 * @param {object} [options]
 * @param {boolean} [options.stops] it stops a schedule, even if that is stopped already
 * @param {boolean} [options.mayStopRuns] its request can stop the runs of what it stops or reverts
 * @param {(row: any) => any} [options.tableOfOne] */
export function changeDetails({ details }, { stops = false, mayStopRuns = stops, tableOfOne = tableOf } = {}) {
  if (!details) return null;
  const { schedules, count, left, left_count: leftCount, unended_count: unended, outdated_run: outdated } = details;
  const isOne = count === 1 && !leftCount;
  const isStopping = count > 0 && mayStopRuns && (stops || details.stops);
  const offersStop = isStopping || (mayStopRuns && unended > 0 && schedules[0].what === "undo");
  return [
    count > 1 && h("p", { class: "effect" }, `This affects the schedules of ${runsText(details.runs)}.`),
    isOne
      ? [tableOfOne(schedules[0]), occurrenceList(schedules[0].occurrences, details.warnings)]
      : count > 0 && beforeAndAfter(rowsOfMany(details)),
    leftCount > 0 &&
      count + leftCount > 1 && [
        h("p", null, `${plural(leftCount, "schedule")} will not be changed:`),
        list(left, leftCount, (each) => [h("bdi", null, each.title || each.name), `: ${each.why}`]),
      ],
    details.is_partly_sent
      ? choice("next_period", "Only send it to the rest. Clear this to send it to everybody again.", true, {
          "data-rest": true,
        })
      : details.repeats && choice("next_period", "Do not send an occurrence again if it has already run"),
    count > 0 && unendedRuns(details, offersStop || details.resends || details.outdated_jobs > 0),
    details.outdated_jobs > 0 &&
      !offersStop &&
      choice("stop_runs", `Stop the ${plural(details.outdated_jobs, "job")} that still wait with the old text`, false),
    offersStop &&
      choice("stop_runs", "Also stop unfinished runs, including retrying and dead jobs", isStopping, {
        "data-irreversible": unended > 0,
      }),
    // It is not ticked, because the edit may be meant for the next run.
    outdated &&
      choice("resend", `Stop the run of ${formatDue(outdated)}, and send it now with these changes instead`, false, {
        "data-irreversible": true,
      }),
  ];
}

/** The runs that have not ended. */
export function unendedRuns({ unended, unended_count: count }, isStopping = true) {
  if (!count)
    return (
      isStopping &&
      h(
        "p",
        { class: "quiet" },
        "All runs have finished, but jobs that they spawned with a delay may still be waiting.",
      )
    );
  const run = (each) => [
    each.name && [h("bdi", null, each.title || each.name), ", "],
    `${formatDue(each)} `,
    badge(runState(each)),
    each.progress?.waiting > 0 && `, ${plural(each.progress.waiting, "job")} still waiting`,
    each.error && [" ", h("small", { dir: "auto" }, each.error)],
  ];
  const remark = isStopping ? "" : ", and will continue unchanged";
  return [
    h("p", { class: "bad" }, `${plural(count, "run has", "runs have")} not finished${remark}:`),
    list(unended, count, run),
  ];
}

const list = (shown, count, item) =>
  h(
    "ul",
    { class: "listed" },
    shown.map((each) => h("li", null, item(each))),
    count > shown.length && h("li", null, `and ${formatNumber(count - shown.length)} more`),
  );

export const isPaused = (side) => Boolean(side.paused || side.paused_until_unix_ms);

function stateOf(side) {
  if (!side) return "removed";
  if (!isPaused(side)) return "active";
  return side.paused
    ? "paused"
    : ["paused until ", absoluteTime(side.paused_until_unix_ms, side.zone), ` in ${side.zone}`];
}

function tableOf({ before, after, changes }) {
  const settings = changeRows(changes.filter((each) => each.setting !== "paused"));
  const next = (side) => dueList(side?.next ?? [], 3, "none");
  const isTextShown = settings.some(([, , fresh]) => fresh === after.text);
  return beforeAndAfter([
    ["State", stateOf(before), stateOf(after)],
    (before ?? after)?.text && !isTextShown && ["Message", before?.text, after?.text],
    ...settings,
    before?.rule_words !== after?.rule_words && ["When", before?.rule_words, after?.rule_words],
    ["Next", next(before), next(after)],
  ]);
}

function rowsOfMany({ schedules, count }) {
  const cell = (row, side, at) => {
    const settings = changeRows(row.changes.filter((each) => each.setting !== "paused"));
    const next = side?.next[0] && `, next on ${dueText(side.next[0])}`;
    const lines = settings.map((each) => `${each[0]}: ${each[at]}`);
    if (!lines.length && side?.text && !side.paused) lines.push(side.text);
    return [stateOf(side), next, lines.map((line) => h("small", { dir: "auto" }, line))];
  };
  return [
    ...schedules.map((row) => [
      h("bdi", null, row.title || row.name),
      cell(row, row.before, 1),
      cell(row, row.after, 2),
    ]),
    count > schedules.length && [`and ${formatNumber(count - schedules.length)} more`, "", ""],
  ];
}
