// The list of schedules: search, order, pages, the last outcomes, and actions on many.

import { get, isAllowed } from "./api.js";
import { addApprovals, runState } from "./approvals.js";
import {
  absoluteTime,
  badge,
  dangerClass,
  emptyText,
  errorText,
  link,
  notify,
  relativeTime,
  table,
} from "./components.js";
import { h } from "./dom.js";
import { chosenName, formatNumber, plural, scheduleLabel, zone } from "./format.js";
import { pageOf } from "./runs.js";
import { actOnMany, pauseBadge, pauseOrResume, runButton } from "./schedule_actions.js";
import { skipOverdue, skipOverdueButton } from "./schedule_occurrences.js";
import { choice, filterForm, messageOf, pageLinks, pathWith, tagLinks } from "./schedule_parts.js";
import { isPaused } from "./schedule_questions.js";
import { isOverdue, loadReadiness, overdueSince } from "./schedule_readiness.js";
import { exportSchedules, forgetChanges } from "./schedule_sheets.js";

const STATES = { "": "all", false: "active", true: "paused", removed: "removed" };
const LAST_RUNS = { "": "any", true: "failed or missed" };
const ORDERS = { "": "name", title: "title", next: "next run", edited: "last edit" };
const ACTIONS = {
  skip: "Skip next run",
  until: "Pause until…",
  pause: "Pause",
  resume: "Resume",
  remove: "Remove",
};
const selected = new Set(); // also on other pages of the list
const argumentColumns = new Set(); // of the schedules that have been shown
let selectedIn = ""; // the filters of the list in which they were selected
let isBusy = false;

export const clearSelection = () => selected.clear();
export const selection = () => ({ names: [...selected], columns: [...argumentColumns] });

const valuesOf = (query, names) =>
  Object.fromEntries([...query].filter(([name, value]) => value && names.includes(name)));
const filtersOf = (query) => valuesOf(query, ["search", "paused", "failed"]);

export async function loadList(query) {
  const filters = new URLSearchParams(filtersOf(query));
  if (selectedIn !== String(filters)) selected.clear(); // nobody should act on what the list no longer shows
  selectedIn = String(filters);
  const asked = new URLSearchParams({ ...filtersOf(query), ...valuesOf(query, ["sort", "after"]) });
  const page = await get(`/api/v1/schedules?${asked}`);
  await addApprovals(page.schedules.map((schedule) => schedule.last_run));
  for (const name of page.schedules.flatMap((each) => Object.keys(each.details))) argumentColumns.add(`args.${name}`);
  // The end of a run is no change of its schedule.
  return {
    ...page,
    hasSamples: page.schedules.some((each) => ["waiting", "running", "sending"].includes(each.last_run?.state)),
  };
}

/** The filter by state alone, where the other filters do not apply. */
export function stateFilter(state, go) {
  const onchange = ({ target }) => go(pathWith([], { paused: target.value }));
  return h("div", { class: "filters" }, choice("State", "paused", STATES, state, { onchange }));
}

/** @param {Loaded<typeof loadList>} page */
export function scheduleList({ schedules, count, after }, query, tools) {
  if (!count && !Object.keys(filtersOf(query)).length)
    return [
      stateFilter("", tools.go),
      emptyText(
        "There are no schedules yet.",
        isAllowed("/api/v1/schedules") && [
          " ",
          link("/schedules/new?blank", "Create one"),
          ", or ",
          link("/schedules?view=import", "import a spreadsheet"),
          ".",
        ],
      ),
    ];
  const mayEdit = isAllowed("/api/v1/schedules");
  const order = ORDERS[query.get("sort")] ?? "name";
  const caption = `${count > schedules.length ? `${schedules.length} of ` : ""}${plural(count, "schedule")}, by ${order}`;
  return [
    filterForm(
      query,
      tools.go,
      choice("State", "paused", STATES, query.get("paused")),
      choice("Last run", "failed", LAST_RUNS, query.get("failed")),
      choice("Sort by", "sort", ORDERS, query.get("sort")),
    ),
    count > 0 && bulkBar(schedules, count, query, mayEdit, tools),
    schedules.length
      ? h(
          "div",
          { class: "schedules" },
          table(caption, [...(mayEdit ? [marks(schedules, tools.draw)] : []), ...columns(query, tools)], schedules),
        )
      : emptyText(
          count ? "There are no further schedules. " : "No schedule matches. ",
          link("/schedules", "Show all schedules"),
          ".",
        ),
    pageLinks(query, after),
  ];
}

function marks(schedules, draw) {
  const box = (label, names) => {
    const onchange = ({ target }) => {
      for (const name of names) selected[target.checked ? "add" : "delete"](name);
      draw();
    };
    return h("input", {
      type: "checkbox",
      "aria-label": label,
      checked: names.every((name) => selected.has(name)),
      onchange,
    });
  };
  const all = box(
    "Select all on this page",
    schedules.map((each) => each.name),
  );
  return [all, (each) => box(`Select ${chosenName(each) || scheduleLabel(each)}`, [each.name]), "mark"];
}

function columns(query, tools) {
  const { refresh } = tools;
  const named = (each) => [
    link(`/schedules/${each.name}`, h("bdi", null, scheduleLabel(each))),
    h("small", null, chosenName(each) && `${each.name} · `, each.runs, driftMark(each.declared)),
    tagLinks(each.tags, query),
  ];
  return [
    ["schedule", named],
    ["text", messageOf, "message"],
    ["rule", (each) => each.rule_words, "rule-words"],
    [`next, in ${zone}`, next],
    ["last run", lastRun],
    [
      "",
      (each) => [
        runButton(each, refresh),
        isOverdue(each) && skipOverdueButton(each, tools),
        pauseOrResume(each, refresh),
      ],
      "acts",
    ],
  ];
}

function next(each) {
  if (pauseBadge(each)) return pauseBadge(each);
  const skips = each.skips_unix_ms.length > 0 && `; skips ${formatNumber(each.skips_unix_ms.length)}`;
  if (isOverdue(each)) return [badge("overdue"), h("small", null, "since ", absoluteTime(each.next_unix_ms))];
  if (each.next_unix_ms)
    return [absoluteTime(each.next_unix_ms), h("small", null, relativeTime(each.next_unix_ms), skips)];
  if (skips) return [badge("skipped"), h("small", null, absoluteTime(each.skips_unix_ms[0]))];
  return each.firings ? "no more runs" : "never";
}

/** What came of its last due time. Earlier losses are in the list of a day. */
function lastRun({ last_run: run, missed_unix_ms: missed, skipped_in_a_row: skipped }) {
  const outcome = run ? h("a", { href: pageOf(run.id), title: run.error }, badge(runState(run))) : "none";
  return [
    missed ? badge("missed") : outcome,
    (missed || run) && h("small", null, relativeTime(missed || run.fired_unix_ms)),
    skipped > 0 && h("small", { class: "bad" }, `${formatNumber(skipped)} skipped because of overlap`),
  ];
}

/** Marks a schedule that differs from its source by more than a pause. */
function driftMark(declared) {
  if (!declared?.edits.some((each) => each.field !== "paused")) return null;
  return declared.conflicts.length ? h("span", { class: "bad" }, " · conflict") : " · edited";
}

function bulkBar(schedules, count, query, mayEdit, { draw, refresh, go }) {
  const button = (label, work) => {
    const onclick = async () => {
      isBusy = true;
      draw();
      await work().catch((error) => notify(errorText(error), "bad"));
      isBusy = false;
      draw();
      refresh();
    };
    return h("button", { type: "button", class: `small ${dangerClass(label)}`, onclick, disabled: isBusy }, label);
  };
  const mayBePaused = schedules.filter((row) => selected.has(row.name) && !isPaused(row)).length < selected.size;
  const edit = async () => {
    forgetChanges();
    go("/schedules?view=edit");
  };
  return h(
    "div",
    { class: "acts bulk", "data-key": "bulk" },
    button(`Export ${formatNumber(count)}`, () => exportSchedules(filtersOf(query))),
    mayEdit && selected.size < count && button(`Select all ${formatNumber(count)}`, () => selectAll(query)),
    selected.size > 0 && button("Select none", async () => selected.clear()),
    h("small", { role: "status", "data-key": "count" }, selected.size > 0 && `${formatNumber(selected.size)} selected`),
    selected.size > 0 && [
      button("Edit…", edit),
      Object.entries(ACTIONS).map(
        ([action, label]) => (action !== "resume" || mayBePaused) && button(label, () => actOnSelected(action)),
      ),
    ],
  );
}

async function selectAll(query) {
  const { names } = await get(`/api/v1/schedule-names?${new URLSearchParams(filtersOf(query))}`);
  for (const name of names) selected.add(name);
}

/** Those that were changed leave the selection, so the rest can be tried again. */
async function actOnSelected(action) {
  if (action === "skip") await loadReadiness();
  if (action === "skip" && overdueSince()) {
    // The next run of an overdue schedule is in the past. The other schedules stay selected.
    const overdue = await skipOverdue([...selected], overdueSince());
    if (overdue.isDone) for (const name of overdue.names) selected.delete(name);
    if (overdue.names.length) return;
  }
  const answer = await actOnMany(action, [...selected]);
  for (const name of answer?.done ?? []) selected.delete(name);
}
