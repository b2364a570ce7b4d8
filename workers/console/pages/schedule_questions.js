// The questions about schedules: a table of before and after, and what will be sent.

import { withoutEffect } from "./api.js";
import { changedMembers, labelOf, valueText } from "./argument_fields.js";
import { absoluteTime, badge, beforeAndAfter, change } from "./components.js";
import { formatDay, wallTime } from "./dates.js";
import { h } from "./dom.js";
import { formatClock, formatDuration, formatNumber, formatWeekday, formatDue, plural, zone } from "./format.js";
import { isEncoded, toJson } from "./json.js";
import { OVERLAP } from "./schedule_form.js";
import { runsText } from "./schedule_parts.js";

const IN_RULE_WORDS = ["cron", "every_ms", "anchor", "repeat", "start", "at", "zone"];
const WORDS = { overlap: (each) => OVERLAP[each], forget_after_ms: (ms) => (ms ? formatDuration(ms) : "never") };
const LABELS = { title: "Schedule title" }; // the message may have a title too
const OCCURRENCES_SHOWN = 8;
const QUOTED_MAX = 120;
const QUOTE_OR_TIME = /\B'[^']*'|"[^"]*"|(\d{4}-\d\d-\d\d)T(\d\d:\d\d)[\d:.]*(Z|[+-]\d\d:\d\d)/g;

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

/** A message with a capital letter and readable ISO times. Quoted text and names such as `push-1` are not changed. */
export const sentence = (text) =>
  text
    .replace(/^[a-z](?=[a-z']*,?(\s|$))/, (letter) => letter.toUpperCase())
    .replace(QUOTE_OR_TIME, (found, day, time, offset) => {
      if (!day || Number.isNaN(Date.parse(found))) return found;
      const isLocal = wallTime(Date.parse(found), zone).startsWith(`${day}T${time}`);
      return `${formatDay(day)}, ${time}${isLocal ? "" : ` UTC${offset.replace("Z", "")}`}`;
    });

export const warningLines = (warnings) => warnings.map((each) => h("p", { class: "bad" }, sentence(each)));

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

/** What a run does, as the end of a sentence. */
export function sends({ text, runs }) {
  const letters = [...(text ?? "")];
  const shown = letters.length > QUOTED_MAX ? `${letters.slice(0, QUOTED_MAX).join("")}…` : text;
  return shown ? `sends “\u2068${shown}\u2069”` : `starts ${runs}`;
}

/** What a schedule does next. */
export function nextEffect(side) {
  if (side.paused) return "Nothing is sent until the schedule is resumed.";
  return side.next.length ? `On ${dueText(side.next[0])} it ${sends(side)}.` : "There are no upcoming runs.";
}

/** What an edit does to the occurrences near the present. Those among the warnings are shown there. */
export function occurrenceList(occurrences, warnings = []) {
  const texts = occurrences.map(({ text }) => text).filter((text) => !warnings.includes(text));
  const isAffected = occurrences.some(({ effect }) => effect !== "unchanged");
  return isAffected && list(texts.slice(0, OCCURRENCES_SHOWN), texts.length, sentence);
}

/** Shows a preview. If it would repeat an occurrence, a checkbox switches between it and `preview.once`. */
export function withRepeatChoice(preview, show) {
  if (!preview.once) return show(preview);
  const shown = h("div", { "aria-live": "polite" }, h("div", null, show(preview.once)));
  const box = choice("next_period", "Do not send an occurrence again if it has already run");
  box.onchange = ({ target }) => shown.replaceChildren(h("div", null, show(target.checked ? preview.once : preview)));
  return [shown, box];
}

const choice = (name, label, checked = true, attributes = {}) =>
  h("label", { class: "choice" }, h("input", { type: "checkbox", name, checked, ...attributes }), label);

export async function readPreview(subject, path, body = {}) {
  const read = (query) => change(subject, `${path}/preview${query}`, body).catch(withoutEffect);
  const preview = await read(path.endsWith("/undo") ? "?next_period=false" : "");
  return { ...preview, once: preview.repeats && (await read("?next_period=true")) };
}

/** The details of a question, from the preview of an action or an undo.
 *
 * @param {any} preview
 * @param {object} [options]
 * @param {boolean} [options.isUntil] the pause ends at a time that the question asks for
 * @param {boolean} [options.stops] it stops a schedule, even if that is stopped already
 * @param {boolean} [options.mayStopRuns] its request can stop the runs of what it stops */
export function previewDetails(preview, { isUntil = false, stops = false, mayStopRuns = true } = {}) {
  const isStopping = mayStopRuns && (stops || preview.stops);
  const isSetBack = mayStopRuns && preview.unended_count > 0 && preview.schedules[0].what === "undo";
  return [
    withRepeatChoice(preview, (variant) => changeDetails(variant, isUntil)),
    unendedRuns(preview, isStopping || isSetBack),
    (isStopping || isSetBack) &&
      choice("stop_runs", "Also stop unfinished runs, including retrying and dead jobs", isStopping, {
        "data-irreversible": preview.unended_count > 0,
      }),
  ];
}

function changeDetails(preview, isUntil) {
  const { schedules, count, left, left_count: leftCount, warnings, warning_count: warningCount } = preview;
  const isOne = count === 1 && !leftCount;
  const table = isOne
    ? beforeAndAfter(rowsOfOne(schedules[0], isUntil), effectOfOne(schedules[0], isUntil))
    : count > 0 && beforeAndAfter(rowsOfMany(preview, isUntil), effectOfMany(preview, isUntil));
  return [
    count > 1 && h("p", { class: "effect" }, `This affects the schedules of ${runsText(preview.runs)}.`),
    table || h("p", { class: "effect", "data-no-effect": !leftCount }, "Nothing would change."),
    isOne && occurrenceList(schedules[0].occurrences, warnings),
    leftCount > 0 && [
      h("p", null, `${plural(leftCount, "schedule")} will not be changed:`),
      list(left, leftCount, (each) => [h("bdi", null, each.title || each.name), `: ${each.why}`]),
    ],
    warningLines(warnings),
    warningCount > warnings.length &&
      h("p", { class: "bad" }, `And ${formatNumber(warningCount - warnings.length)} more like these.`),
  ];
}

/** The runs that have not ended. */
export function unendedRuns({ unended, unended_count: count }, isStopping = true) {
  if (!count)
    return (
      isStopping &&
      h("p", { class: "quiet" }, "All runs have finished, but jobs that they spawned may still be waiting or running.")
    );
  const run = (each) => [
    each.name && [h("bdi", null, each.title || each.name), ", "],
    `${formatDue(each)} `,
    badge(each.state),
  ];
  const remark = isStopping ? "" : ", and will continue unchanged";
  return [
    h("p", { class: isStopping ? "bad" : "quiet" }, `${plural(count, "run has", "runs have")} not finished${remark}:`),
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

const stateAfter = ({ before, after }, isUntil) =>
  isUntil && !before.paused ? "paused until the time below" : stateOf(after);

function rowsOfOne(row, isUntil) {
  const { before, after, changes } = row;
  const settings = changeRows(changes.filter((each) => each.setting !== "paused"));
  const next = (side) => dueList(side?.next ?? [], 3, "none");
  const isTextShown = settings.some(([, , fresh]) => fresh === after.text);
  return [
    ["State", stateOf(before), stateAfter(row, isUntil)],
    (before ?? after)?.text && !isTextShown && ["Message", before?.text, after?.text],
    ...settings,
    before?.rule_words !== after?.rule_words && ["When", before?.rule_words, after?.rule_words],
    ["Next", next(before), isUntil && !before.paused ? "from that time on" : next(after)],
  ];
}

function effectOfOne({ what, before, after }, isUntil) {
  if (what === "run") return `The schedule ${sends(before)} now.`;
  if (what === "stop runs") return "The run that this action started is stopped, unless it has already finished.";
  if (!after) return "Nothing more is sent. You can restore the schedule later.";
  return isUntil && !before.paused
    ? `Nothing is sent until then. Afterwards it ${sends(after)} again.`
    : nextEffect(after);
}

function rowsOfMany({ schedules, count }, isUntil) {
  const cell = (row, side, at) => {
    const state = at === 2 ? stateAfter(row, isUntil) : stateOf(side);
    const settings = changeRows(row.changes.filter((each) => each.setting !== "paused"));
    const next = side?.next[0] && !(isUntil && at === 2) && `, next on ${dueText(side.next[0])}`;
    const lines = settings.map((each) => `${each[0]}: ${each[at]}`);
    if (!lines.length && side?.text && !side.paused) lines.push(side.text);
    return [state, next, lines.map((line) => h("small", { dir: "auto" }, line))];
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

function effectOfMany({ schedules: [{ what }], count }, isUntil) {
  const these = count === 1 ? "this schedule" : `these ${formatNumber(count)} schedules`;
  const effects = {
    pause: isUntil
      ? `Nothing is sent by ${these} until then. An existing longer pause is not shortened.`
      : `Nothing is sent by ${these} until you resume or undo this.`,
    remove: `Nothing more is sent by ${these}. You can undo the whole removal in one step.`,
    resume: `One pause is removed. Unless another pause applies, ${these} will run again from the next occurrence.`,
    skip: `The next run of ${these} is skipped.`,
    run: `This runs ${these} now.`,
    "stop runs": "The runs that this action started are stopped, unless they have already finished.",
  };
  return (
    effects[what] ?? `From now on, ${these} will run as shown under “After”. Messages already sent cannot be recalled.`
  );
}
