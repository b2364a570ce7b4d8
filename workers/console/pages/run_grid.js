// The runs of a schedule as a grid of days by stages, and the form that runs some of the days again.

import { isAllowed } from "./api.js";
import { runState } from "./approvals.js";
import { notify, subjectOf } from "./components.js";
import { addDays, formatDay, pager, todayIn, weekdayOf } from "./dates.js";
import { formValues, h } from "./dom.js";
import { formatDue, formatShortDuration, plural } from "./format.js";
import { confirmPlan, planButton } from "./plan_dialog.js";
import { reasonField } from "./questions.js";
import { pageOf } from "./runs.js";
import { sendWarning } from "./schedule_readiness.js";

const MARKS = {
  done: "✓",
  failed: "✕",
  running: "•",
  gate: "!",
  approval: "?",
  waiting: "",
  cancelled: "–",
  rejected: "–",
  outdated: "↻",
  incomplete: "½",
};
const DUES_AT_EACH_END = 7;
const ONLY_OF_PIPELINES = ["gate", "approval", "outdated", "incomplete"];
const WORDS = { gate: "waiting for its gate", approval: "waiting for approval", missing: "no run recorded" };
let lastShown = ""; // today if empty
let period = { first: "", last: "" }; // to run again
const USUAL = { only: "all", max_running: "", steps: "never repeat" };
let how = { ...USUAL }; // not only in the form, which gives way while anybody's backfill runs

export function resetGrid() {
  lastShown = "";
  period = { first: "", last: "" };
  how = { ...USUAL };
}

/** The query for the days that are shown. */
export const gridQuery = () => `last=${lastShown}`;

export function runGrid(schedule, { stages, days, offers }, backfill, { draw, refresh }) {
  const path = `/api/v1/schedules/${schedule.name}/backfill`;
  const today = todayIn(schedule.rule.zone);
  const choose = (first, last) => {
    period = { first, last };
    draw();
  };
  const move = (step) => {
    lastShown = addDays(days.at(-1).day, step * days.length);
    if (lastShown >= today) lastShown = "";
    refresh();
  };
  const mayChoose = isAllowed(path) && !backfill;
  const longest = Math.max(1, ...days.map((each) => each.longest_ms));
  const column = (day) => ({
    "data-day": day,
    class: period.first && period.first <= day && day <= (period.last || today) ? "chosen" : null,
  });
  const heading = ({ day, longest_ms: ms }) => {
    const label = [h("small", null, formatDay(day, { weekday: "short" })), " ", Number(day.slice(8))];
    const extend = () =>
      period.first && period.first === period.last ? choose(...[period.first, day].sort()) : choose(day, day);
    return h(
      "th",
      { scope: "col", ...column(day) },
      h("span", {
        class: "took",
        style: { "--share": ms / longest },
        title: ms ? `took ${formatShortDuration(ms)}` : null,
      }),
      mayChoose
        ? h(
            "button",
            { type: "button", class: "plain day", "aria-pressed": String(Boolean(column(day).class)), onclick: extend },
            label,
          )
        : h("span", { class: "day" }, label),
    );
  };
  const row = (title, cellOf) =>
    h(
      "tr",
      null,
      h("th", { scope: "row" }, title),
      days.map((each) => h("td", column(each.day), cellOf(each))),
    );
  return h(
    "section",
    { class: "card run-grid", "data-key": "grid" },
    pager(
      ["Runs by day ", h("small", null, `${formatDay(days[0].day)} to ${formatDay(days.at(-1).day)}`)],
      "days",
      move,
    ),
    h(
      "div",
      { class: "scroll", tabindex: 0, role: "region", "aria-label": "Runs by day" },
      h(
        "table",
        null,
        h(
          "thead",
          null,
          h(
            "tr",
            null,
            h(
              "th",
              { scope: "col" },
              longest > 1 ? `Took up to ${formatShortDuration(longest).replaceAll(" ", "\u00a0")}` : "Day",
            ),
            days.map(heading),
          ),
        ),
        h(
          "tbody",
          null,
          row(stages.length ? "Whole run" : "Run", (day) => runCell(day, schedule)),
          stages.map((name) => row(name, (day) => stageCell(day, name))),
        ),
      ),
    ),
    h(
      "ul",
      { class: "key" },
      [...Object.keys(MARKS), "missing"]
        .filter((state) => stages.length || !ONLY_OF_PIPELINES.includes(state))
        .map((state) =>
          h(
            "li",
            null,
            h("span", { class: "cell", "data-state": state, "aria-hidden": "true" }, MARKS[state]),
            WORDS[state] ?? state,
          ),
        ),
    ),
    inputProblems(days, offers, refresh),
    backfill
      ? progress(path, backfill, refresh)
      : mayChoose && onRequest(schedule, backfillForm(path, today, choose, refresh)),
  );
}

/** Only a pipeline shows its backfill form before days are selected. */
const onRequest = ({ pipeline }, form) =>
  pipeline
    ? form
    : h(
        "details",
        { open: Boolean(period.first), "data-opens": Boolean(period.first) },
        h("summary", null, "Run past days again"),
        form,
      );

/** The state to draw. A successful run is not green if its input has changed or was incomplete. */
function drawnState(run) {
  const { outdated, incomplete } = run;
  const state = runState(run);
  if (outdated && !["failed", "expired", "cancelled", "rejected"].includes(state)) return "outdated";
  return incomplete && state === "done" ? "incomplete" : state;
}

/** Why the marked days are outdated or incomplete, with the buttons that recompute them. */
function inputProblems(days, offers, refresh) {
  const lines = days.flatMap(({ day, run }) =>
    ["outdated", "incomplete"]
      .filter((problem) => run?.[problem])
      .map((problem) => h("li", null, `${formatDay(day)} is ${problem}; ${run[problem]}.`)),
  );
  return (
    lines.length > 0 &&
    h(
      "div",
      { class: "backfill acts" },
      h("ul", { class: "about" }, lines),
      offers.map(({ label, path, body }) => planButton(label, path, body, { onDone: refresh })),
    )
  );
}

function cell(subject, state, href = null, hasGaps = false) {
  const title = `${subject}: ${WORDS[state] ?? state}${hasGaps ? "; some occurrences have no run" : ""}`;
  return h(
    href ? "a" : "span",
    {
      class: hasGaps ? "cell gaps" : "cell",
      href,
      role: !href && "img",
      title,
      "aria-label": title,
      "data-state": state,
    },
    state === "missing" ? "" : (MARKS[state] ?? "–"),
  );
}

function runCell({ day, run, runs, has_gaps: hasGaps, has_skips: hasSkips }, { name, rule: { zone } }) {
  const calendar = `/schedules?${new URLSearchParams({ view: "day", day, name, zone })}`; // where a skipped run can be sent
  if (!run && hasSkips) return cell(`${formatDay(day)}, skipped`, "missing", calendar);
  if (!run) return hasGaps && cell(formatDay(day), "missing");
  return cell(
    formatDay(day) + (runs > 1 ? `, the worst of ${runs} runs` : ""),
    drawnState(run),
    pageOf(run.id),
    hasGaps,
  );
}

function stageCell({ day, stages }, name) {
  const stage = Object.hasOwn(stages, name) && stages[name];
  return (
    stage &&
    cell(`${name} of ${formatDay(day)}`, drawnState(stage), `/pipelines/${stage.id}?stage=${encodeURIComponent(name)}`)
  );
}

function progress(path, backfill, refresh) {
  const reloads = { onDone: refresh };
  return h(
    "div",
    { class: "backfill acts" },
    h("progress", { value: backfill.started, max: backfill.total, "aria-hidden": "true" }),
    h("p", null, `Currently, ${backfill.text}.`),
    backfill.paused
      ? planButton("Resume the backfill", `${path}/resume`, {}, reloads)
      : planButton("Pause the backfill", `${path}/pause`, {}, reloads),
    planButton("Cancel the backfill", `${path}/cancel`, {}, reloads),
  );
}

/** Scheduled times in ISO 8601 as a list, without the middle of a long one. */
function dueList({ dues, zone }) {
  const item = (due) => h("li", null, formatDue({ due_unix_ms: Date.parse(due), zone }));
  const omitted = dues.length - 2 * DUES_AT_EACH_END;
  const items =
    omitted > 1
      ? [
          dues.slice(0, DUES_AT_EACH_END).map(item),
          h("li", null, `(${omitted} more)`),
          dues.slice(-DUES_AT_EACH_END).map(item),
        ]
      : dues.map(item);
  return h("ol", { class: "due" }, items);
}

function backfillForm(path, today, choose, refresh) {
  const subject = subjectOf(path, {});
  const start = async (event) => {
    event.preventDefault();
    const form = event.currentTarget;
    const { first, last, only, max_running, steps } = formValues(form);
    const kinds = { failed: only.includes("failed"), missing: only.includes("missing"), outdated: only === "outdated" };
    const period = { first, last: last || null, ...kinds, again: steps === "repeat" };
    const body = { ...period, max_running: max_running ? Number(max_running) : null };
    const details = async (plan) => plan.details && [dueList(plan.details), await sendWarning([plan.details])];
    const done = ({ warnings }) =>
      notify([`The backfill of ${subject} has started`, ...warnings].join("; "), warnings.length ? "bad" : "good");
    if (!(await confirmPlan("Start the backfill", path, body, { details, done }))) return;
    form.steps.value = how.steps = USUAL.steps; // it was meant for these days
    choose("", "");
    await refresh();
  };
  const markDone = async ({ currentTarget: { form } }) => {
    if (!form.reportValidity()) return;
    const { first, last } = formValues(form);
    const options = {
      fields: reasonField,
      details: (plan) => plan.details && dueList(plan.details),
      done: ({ dues }) => notify(`Marked as done for ${subject}: ${plural(dues.length, "occurrence")}`),
    };
    const body = { first, last: last || today };
    if (!(await confirmPlan("Mark as done", path.replace(/backfill$/, "mark-done"), body, options))) return;
    choose("", "");
    await refresh();
  };
  const monday = addDays(today, -weekdayOf(today));
  const oninput = ({ target: { form } }) => choose(form.first.value, form.last.value);
  const note = ({ target }) => (how[target.name] = target.value);
  const select = (name, ...options) =>
    h(
      "select",
      { name, onchange: note, "data-own": true },
      options.map((each) => h("option", { selected: each === how[name] }, each)),
    );
  const date = (label, name) =>
    h(
      "label",
      null,
      label,
      h("input", { name, type: "date", value: period[name], max: today, required: name === "first", oninput }),
    );
  return h(
    "form",
    { class: "backfill filters", onsubmit: start },
    h(
      "div",
      { class: "about" },
      h("h3", null, "Backfill past days"),
      h("small", null, "Select the first and last day above, or enter them here."),
    ),
    h("button", { type: "button", onclick: () => choose(addDays(monday, -7), addDays(monday, -1)) }, "Last week"),
    date("First day", "first"),
    date("Last day", "last"),
    h("label", null, "Occurrences", select("only", "all", "failed", "missing", "failed or missing", "outdated")),
    h(
      "label",
      null,
      "Concurrent runs",
      h("input", {
        name: "max_running",
        type: "number",
        min: 1,
        class: "few",
        placeholder: "default",
        value: how.max_running,
        oninput: note,
        "data-own": true,
      }),
    ),
    h("label", null, "Finished work", select("steps", "never repeat", "repeat")),
    h("button", { class: period.first && "strong" }, "Backfill these days"),
    isAllowed("/api/v1/pipelines") && h("button", { type: "button", onclick: markDone }, "Mark as done"),
  );
}
