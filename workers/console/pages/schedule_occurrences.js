// Selects occurrences in the calendar, and sends, skips, moves or restores them after a preview.

import { get, isAllowed, post, withoutEffect } from "./api.js";
import { beforeAndAfter, errorText, isSecondClick, notify } from "./components.js";
import { formatDay, todayIn, wallTime } from "./dates.js";
import { h } from "./dom.js";
import { chosenName, formatNumber, formatTime, plural, scheduleLabel, sentence, zone as pageZone } from "./format.js";
import { confirmPlan } from "./plan_dialog.js";
import { apiPath, whyField } from "./schedule_actions.js";
import { countRuns, isPipeline, runsText, textList } from "./schedule_parts.js";
import { choice } from "./schedule_questions.js";
import { daysSince, sendWarning } from "./schedule_readiness.js";

const PATH = "/api/v1/bulk/occurrences";
const ANSWER_MS = 600_000; // an action can cover 20,000 schedules
const ROWS_SHOWN = 8;
const UNFOLDED_MAX = 3; // runs in a confirmation
const ACTIONS = {
  send: { label: "Send now", done: "queued" },
  skip: { label: "Skip", done: "skipped" },
  move: { label: "Move…", done: "moved" },
  restore: { label: "Restore", done: "restored" },
};
const ROW_ACTIONS = {
  planned: ["skip", "move"],
  overdue: ["send", "skip"],
  waiting: ["skip"],
  paused: ["move"],
  skipped: ["send", "move"],
  failed: ["send", "move"],
  expired: ["send", "move"],
  missed: ["send", "move"],
  cancelled: ["send", "move"],
};

/** The outcome of a line as the page shows it. */
export const outcomeOf = (line) => (line.is_overdue ? "overdue" : line.outcome);

const isPast = (line) => line.is_overdue || line.outcome === "waiting";

/** A line that waits with a job has started, and is stopped on the job's page instead. */
function usualActionsOf(line) {
  if (line.outcome === "stopped") return line.is_single ? ["move"] : []; // it then goes to the rest
  return line.outcome === "waiting" && line.id ? [] : (ROW_ACTIONS[outcomeOf(line)] ?? []);
}

const selected = new Map(); // lines by their occurrence, also on other pages of the list
let filters = "";
let isBusy = false;

/** Forget the selection when the list changes, so that nobody acts on what it no longer shows. */
export function selectWithin(newFilters) {
  if (filters !== newFilters) selected.clear();
  filters = newFilters;
}

const isSelectable = (line) =>
  Boolean(line.occurrence) && !line.moved_to_unix_ms && !line.is_removed && isAllowed(`${apiPath(line)}/skip`);

/** A run whose time an edit has removed is only sent if somebody selects its own line. */
const isSelectableInBulk = (line) => isSelectable(line) && !line.is_dropped;

/** The actions that can apply to a line. Its own buttons are only the usual ones among these. */
function actionsOf(line) {
  const isUpcoming = line.due_unix_ms > Date.now();
  return [
    ...usualActionsOf(line),
    ["planned", "done", "unknown"].includes(line.outcome) && !line.is_overdue && "send",
    isUpcoming && line.outcome === "paused" && "skip",
    isUpcoming && (line.outcome === "skipped" || line.is_moved) && "restore",
  ];
}

function select(lines) {
  for (const line of lines) selected.set(line.occurrence, line);
}

function deselect(matches) {
  for (const line of [...selected.values()].filter(matches)) selected.delete(line.occurrence);
}

/** `rows` are lines, and groups of lines with the same time. */
export function selectionColumn(rows, page, tools) {
  select(rows.filter((row) => isSelectable(row) && selected.has(row.occurrence))); // their outcomes may have changed
  const times = new Set([...selected.values()].map((line) => line.at_unix_ms));
  const isSelected = (row) => (row.count ? times.has(row.at_unix_ms) : selected.has(row.occurrence));
  const box = (label, some) => {
    const groups = some.filter((row) => row.count).map((group) => group.at_unix_ms);
    const lines = some.filter((row) => !row.count);
    const ids = new Set(lines.map((line) => line.occurrence));
    const onchange = ({ target: { checked } }) => {
      if (checked) select(lines);
      else deselect((line) => ids.has(line.occurrence) || groups.includes(line.at_unix_ms));
      if (checked && groups.length) perform(tools, async () => select(await readLines(groups)));
      else tools.draw();
    };
    const checked = some.length > 0 && some.every(isSelected);
    return h("input", { type: "checkbox", "aria-label": label, checked, onchange });
  };
  const ownBox = (row) =>
    row.count
      ? box(`Select the runs at ${formatTime(row.at_unix_ms, page.zone)}`, [row])
      : isSelectable(row) && box(`Select ${chosenName(row) || scheduleLabel(row)}`, [row]);
  return [
    box(
      "Select all on this page",
      rows.filter((row) => row.count || isSelectableInBulk(row)),
    ),
    ownBox,
    "mark",
  ];
}

export function selectionBar(page, tools) {
  const lines = [...selected.values()];
  const possible = new Set(lines.flatMap(actionsOf));
  const startsPipeline = (line) => isPipeline(line.runs);
  return h(
    "div",
    { class: "acts bulk", "data-key": "bulk" },
    h("small", { role: "status" }, lines.length > 0 && `${runsText(countRuns(lines))} selected`),
    lines.length < page.count && button(`Select all ${formatNumber(page.count)}`, tools, () => selectAll(page)),
    [...page.due_times, ...page.groups].some((row) => row.is_overdue || row.overdue) &&
      button("Select the overdue runs", tools, async () =>
        select((await readLines()).filter((line) => line.is_overdue)),
      ),
    lines.length > 0 && button("Select none", tools, async () => selected.clear()),
    lines.some(startsPipeline) &&
      !lines.every(startsPipeline) &&
      button("Deselect pipelines", tools, async () => deselect(startsPipeline)),
    Object.entries(ACTIONS).map(
      ([action, { label }]) =>
        possible.has(action) && button(label, tools, () => act(action, [...selected.values()], page)),
    ),
  );
}

async function selectAll({ count }) {
  select(await readLines());
  if (selected.size < count)
    notify(
      `${plural(count - selected.size, "run was", "runs were")} not selected. Select all omits manual, moved and removed runs, and those that you may not change.`,
    );
}

/** The buttons that fit the outcome of one line. */
export function rowButtons(line, page, tools) {
  const isRestorable = line.outcome === "skipped" && !line.note && line.due_unix_ms > Date.now();
  const actions = isRestorable ? ["restore"] : usualActionsOf(line);
  const isMoved = line.outcome === "planned" && line.is_moved && !line.is_overdue;
  // The line at the old time of a moved run cannot be selected, but can take the run back.
  if (line.outcome === "moved")
    return (
      line.is_moved &&
      line.moved_to_unix_ms > Date.now() &&
      isSelectable({ ...line, moved_to_unix_ms: 0 }) &&
      button("Restore", tools, () => act("restore", [line], page))
    );
  return (
    isSelectable(line) &&
    [...actions, ...(isMoved ? ["restore"] : [])].map((action) =>
      button(ACTIONS[action].label, tools, () => act(action, [line], page)),
    )
  );
}

/** The calendar's button for one scheduled time, for the page of its schedule. */
export function occurrenceButton(action, { name, rule: { zone } }, dueUnixMs, tools) {
  const work = async () => {
    const day = wallTime(dueUnixMs, zone).slice(0, 10);
    const page = await get(
      `/api/v1/due-times?${new URLSearchParams({ name, day, zone, at_unix_ms: dueUnixMs })}`,
    ).catch(withoutEffect);
    const line = page.due_times.find(isSelectable);
    if (!line) throw new Error("This run is no longer scheduled at that time.");
    await act(action, [line], page);
  };
  return isAllowed(`${apiPath({ name })}/skip`) && button(ACTIONS[action].label, tools, work);
}

/** The overdue lines of some schedules, from a time on. */
async function readOverdue(names, sinceUnixMs, zone) {
  const only = names.length === 1 ? { name: names[0] } : {};
  const query = new URLSearchParams({
    ...daysSince(sinceUnixMs, zone),
    ...only,
    zone,
    outcome: "planned",
    limit: "1000",
  });
  const wanted = new Set(names);
  const lines = [];
  let page;
  do {
    page = await get(`/api/v1/due-times?${query}`).catch(withoutEffect);
    lines.push(...page.due_times.filter((line) => line.is_overdue && wanted.has(line.name)));
    query.set("after", page.due_times.at(-1)?.is_overdue ? page.after : "");
  } while (query.get("after"));
  // A schedule that runs very often is only listed by itself.
  for (const name of page.frequent.filter((name) => names.length > 1 && wanted.has(name)))
    lines.push(...(await readOverdue([name], sinceUnixMs, zone)));
  return [...new Map(lines.map((line) => [line.occurrence, line])).values()];
}

/** Ask, and skip the overdue runs of some schedules. Return the `names` of those that had some. */
export async function skipOverdue(names, sinceUnixMs, zone = pageZone) {
  const lines = await readOverdue(names, sinceUnixMs, zone);
  const isDone = lines.length > 0 && (await act("skip", lines, { zone }));
  return { names: [...new Set(lines.map((line) => line.name))], isDone };
}

/** The button that skips the overdue runs of one schedule, and never a later run. */
export function skipOverdueButton(schedule, tools) {
  const work = async () => {
    const found = await skipOverdue([schedule.name], schedule.next_unix_ms, schedule.rule?.zone);
    if (!found.names.length) throw new Error("This schedule is no longer overdue.");
  };
  return isAllowed(`${apiPath(schedule)}/skip`) && button("Skip overdue run", tools, work);
}

function button(label, tools, work) {
  const onclick = (event) => isSecondClick(event) || perform(tools, work);
  return h("button", { type: "button", class: "small", onclick, disabled: isBusy }, label);
}

async function perform({ draw, refresh }, work) {
  isBusy = true;
  draw();
  await work().catch((error) => notify(errorText(error), "bad"));
  isBusy = false;
  draw();
  refresh();
}

/** The lines on all pages of the list, or those at some times. None if the list changes meanwhile. */
async function readLines(times = null) {
  const asked = filters;
  const query = new URLSearchParams(`${asked}&limit=1000`);
  if (times?.length === 1) query.set("at_unix_ms", times[0]);
  const lines = [];
  do {
    const page = await get(`/api/v1/due-times?${query}`).catch(withoutEffect);
    lines.push(...page.due_times.filter(isSelectableInBulk));
    query.set("after", page.after);
  } while (query.get("after"));
  return asked === filters ? lines.filter((line) => !times || times.includes(line.at_unix_ms)) : [];
}

/** Rejected occurrences stay selected. Returns whether the action was carried out. */
async function act(action, lines, { zone }) {
  const isIrreversible = action === "send" || (action === "skip" && lines.some(isPast));
  const days = lines.map((line) => wallTime(line.due_unix_ms, zone).slice(0, 10)).sort();
  // Runs on several days keep their distance in days.
  const requestOf = ({ day, time, ...body }) =>
    day ? { ...body, to: [day, time].filter(Boolean).join("T"), shift_from: days[0] } : body;
  const report = (result, plan) => {
    for (const outcome of result.done) selected.delete(outcome.occurrence);
    const shown = new Set(plan.details.rejected.map((outcome) => outcome.occurrence));
    const remarks = [
      ...rejections(result.rejected.filter((outcome) => !shown.has(outcome.occurrence))),
      ...result.warnings.filter((warning) => !plan.details.warnings.includes(warning)).slice(0, 1),
    ];
    const text = `${plural(result.done.length, "run")} ${ACTIONS[action].done}.`;
    notify([text, ...remarks].join(" "), remarks.length ? "bad" : "good");
  };
  let offersAgain = false;
  const details = async ({ details: preview }) => {
    if (!preview) return null;
    // A repetition is only offered by itself, so that it cannot slip into a resend of failures.
    offersAgain ||= !preview.done.length && preview.rejected.every((outcome) => outcome.needs_again);
    const counts = countRuns(preview.done);
    return [
      action === "move" && timeFields(days[0], days.at(-1), zone),
      preview.done.length > 0 && [
        action === "send" && (await sendWarning(Object.keys(counts).map((runs) => ({ runs })))),
        h("p", { class: "effect" }, `This affects ${runsText(counts)}.`),
        previewList(preview.done, action, zone),
      ],
      preview.rejected.length > 0 && [
        h("p", null, `${plural(preview.rejected.length, "run")} will not be ${ACTIONS[action].done}:`),
        h(
          "ul",
          { class: "listed" },
          rejections(preview.rejected).map((text) => h("li", null, text)),
        ),
      ],
      offersAgain && choice("again", "These may have been delivered already. Send them a second time.", false),
    ];
  };
  const body = { action, occurrences: lines.map((line) => line.occurrence), zone };
  const destination = action === "move" && { day: [days[0], todayIn(zone)].sort()[1] };
  const options = {
    fields: whyField,
    details,
    isForm: !isIrreversible,
    subject: plural(lines.length, "run"),
    done: report,
    send: (path, content) => post(path, requestOf(content), ANSWER_MS),
  };
  return Boolean(await confirmPlan(sentence(action), PATH, { ...body, ...destination }, options));
}

/** The new day and time for runs from one day to another. */
function timeFields(firstDay, lastDay, zone) {
  const isRange = firstDay !== lastDay;
  const day = h("input", { type: "date", name: "day", value: [firstDay, todayIn(zone)].sort()[1], required: true });
  return h(
    "div",
    { class: "plan", "data-key": "destination" },
    h("label", null, isRange ? `New day for the runs of ${formatDay(firstDay)}` : "New day", day),
    isRange && h("p", { class: "quiet" }, "The runs of the later days move by the same number of days."),
    h(
      "label",
      null,
      `New time in ${zone} (leave empty to keep the current times)`,
      h("input", { type: "time", name: "time" }),
    ),
  );
}

/** Each run before and after. A long list is folded, and is only built when it is opened. */
function previewList(outcomes, action, zone) {
  const texts = new Map(); // formatting a time is slow, and thousands of runs share a few times
  const moment = (unixMs) => texts.get(unixMs) ?? texts.set(unixMs, formatTime(unixMs, zone)).get(unixMs);
  const row = (outcome) => [
    [h("bdi", null, scheduleLabel(outcome)), h("small", { dir: "auto" }, outcome.text)],
    moment(outcome.before_unix_ms),
    { send: "Queued now", skip: "Skipped" }[action] ?? moment(outcome.after_unix_ms),
  ];
  const list = () => h("div", { class: "run-list" }, beforeAndAfter(outcomes.map(row)));
  if (outcomes.length <= UNFOLDED_MAX) return list();
  const ontoggle = ({ target }) => target.children.length > 1 || target.append(list());
  const counts = new Map();
  for (const { text } of outcomes) if (text) counts.set(text, (counts.get(text) ?? 0) + 1);
  return [
    textList([...counts].slice(0, ROWS_SHOWN), outcomes.length),
    h("details", { ontoggle }, h("summary", null, `Show all ${formatNumber(outcomes.length)}`)),
  ];
}

/** One sentence for each reason. */
function rejections(rejected) {
  const byReason = new Map();
  for (const { reason, ...schedule } of rejected) {
    if (!byReason.has(reason)) byReason.set(reason, []);
    byReason.get(reason).push(scheduleLabel(schedule));
  }
  return [...byReason].slice(0, ROWS_SHOWN).map(([reason, names]) => {
    const more = names.length > 1 ? ` and ${formatNumber(names.length - 1)} more` : "";
    return `${names[0]}${more}: ${sentence(reason)}.`;
  });
}
