// The list of schedules: search, pages, the last outcomes, and actions on many.

import { get, isAllowed } from "./api.js";
import {
  absoluteTime,
  actionButton,
  askToConfirm,
  badge,
  change,
  emptyText,
  errorText,
  link,
  notify,
  relativeTime,
  table,
} from "./components.js";
import { formValues, h } from "./dom.js";
import { formatNumber, plural, zone } from "./format.js";
import { pageOf } from "./runs.js";
import { apiPath, askUntil, nameOf, pauseBadge, pauseOrResume } from "./schedule_actions.js";

const NAMES_PER_REQUEST = 100;
const NAMES_SHOWN = 8;
const STATES = { "": "all", false: "active", true: "paused" };
/** The label of each action on many, and what its question adds. */
const ACTIONS = {
  skip: ["Skip the next one", "Each leaves out its next due time."],
  until: ["Pause until…", ""],
  pause: ["Pause", ""],
  resume: ["Resume", ""],
  remove: ["Remove", "They can be restored one by one."],
};
const selected = new Set(); // also on other pages of the list
const titles = new Map(); // of the schedules that have been read, by name
let isBusy = false;

export function enter() {
  selected.clear();
  titles.clear();
}

const filtersOf = (query) =>
  Object.fromEntries([...query].filter(([name, value]) => value && ["search", "paused"].includes(name)));

async function readPage(query, more) {
  const page = await get(`/api/v1/schedules?${new URLSearchParams({ ...filtersOf(query), ...more })}`);
  for (const { name, title } of page.schedules) titles.set(name, title);
  return page;
}

const titled = (name) => nameOf({ name, title: titles.get(name) });

export async function loadList(query) {
  const page = await readPage(query, { after: query.get("after") ?? "" });
  // The end of a run is no change of its schedule.
  return { ...page, hasSamples: page.schedules.some((each) => ["waiting", "running"].includes(each.last_run?.state)) };
}

export function scheduleList({ schedules, count, after }, query, tools) {
  const filters = filtersOf(query);
  const isFiltered = Object.keys(filters).length > 0;
  if (!count && !isFiltered) return emptyText("There are no schedules yet.");
  const pageLink = (label, more) => link(`/schedules?${new URLSearchParams({ ...filters, ...more })}`, label);
  const mayEdit = isAllowed("/api/v1/schedules");
  const caption = `${count > schedules.length ? `${schedules.length} of ` : ""}${plural(count, "schedule")}, by name`;
  return [
    searchForm(filters, tools.go),
    mayEdit && count > 0 && bulkBar(count, query, tools),
    schedules.length
      ? h(
          "div",
          { class: "schedules" },
          table(caption, [...(mayEdit ? [marks(schedules, tools.draw)] : []), ...columns(tools.refresh)], schedules),
        )
      : emptyText(count ? "There are no further schedules." : "No schedule matches."),
    h(
      "div",
      { class: "acts" },
      query.get("after") && pageLink("← First page", {}),
      after && pageLink("Next page →", { after }),
    ),
  ];
}

function searchForm({ search = "", paused = "" }, go) {
  const submit = (event) => {
    event.preventDefault();
    selected.clear();
    go(`/schedules?${new URLSearchParams(formValues(event.currentTarget.form ?? event.currentTarget))}`);
  };
  const options = Object.entries(STATES).map(([value, text]) =>
    h("option", { value, selected: value === paused }, text),
  );
  return h(
    "form",
    { class: "filters", role: "search", onsubmit: submit, "data-key": `search ${search}` },
    h(
      "label",
      { class: "wide" },
      "Title, description, name or function",
      h("input", { type: "search", name: "search", value: search, "data-own": true }),
    ),
    h("label", null, "State", h("select", { name: "paused", onchange: submit }, options)),
    h("button", null, "Search"),
  );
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
  return [all, (each) => box(`Select ${each.name}`, [each.name]), "mark"];
}

function columns(refresh) {
  const named = (each) => [
    link(`/schedules/${each.name}`, h("bdi", null, each.title || each.name)),
    h("small", null, each.title && `${each.name} · `, each.runs, driftMark(each.declared)),
  ];
  const run = (each) =>
    actionButton(
      "Run now",
      `${apiPath(each)}/run`,
      { revision: each.revision },
      {
        question: `Run ${nameOf(each)} now?`,
        subject: nameOf(each),
        onDone: refresh,
        done: `A run of ${nameOf(each)} is started`,
      },
    );
  return [
    ["schedule", named],
    ["rule", (each) => each.rule_words],
    [`next, in ${zone}`, next],
    ["last run", lastRun],
    ["", (each) => [run(each), pauseOrResume(each, refresh)], "acts"],
  ];
}

function next(each) {
  if (pauseBadge(each)) return pauseBadge(each);
  const skips = each.skips_unix_ms.length > 0 && `; skips ${formatNumber(each.skips_unix_ms.length)}`;
  if (each.next_unix_ms)
    return [absoluteTime(each.next_unix_ms), h("small", null, relativeTime(each.next_unix_ms), skips)];
  return each.firings ? "no more" : "never";
}

function lastRun({ last_run: run, skipped, missed }) {
  const lost = [
    skipped > 0 && `${formatNumber(skipped)} skipped for overlap`,
    missed > 0 && `${formatNumber(missed)} missed`,
  ].filter(Boolean);
  return [
    run
      ? [
          h("a", { href: pageOf(run.id), title: run.error }, badge(run.state)),
          h("small", null, relativeTime(run.fired_unix_ms)),
        ]
      : "none",
    lost.length > 0 && h("small", { class: "bad" }, lost.join(", ")),
  ];
}

/** Marks a schedule that differs from its source by more than a pause. */
function driftMark(declared) {
  if (!declared?.edits.some((each) => each.field !== "paused")) return null;
  return declared.conflicts.length ? h("span", { class: "bad" }, " · conflict") : " · edited";
}

/** It is there without a selection too, so that the rows do not move when one is made. */
function bulkBar(count, query, { draw, refresh }) {
  const button = (label, work, isDisabled) => {
    const onclick = async () => {
      isBusy = true;
      draw();
      await work().catch((error) => notify(errorText(error), "bad"));
      isBusy = false;
      draw();
      refresh();
    };
    return h("button", { type: "button", class: "small", onclick, disabled: isBusy || isDisabled }, label);
  };
  return h(
    "div",
    { class: "acts bulk", "data-key": "bulk" },
    button(`Select all ${formatNumber(count)}`, () => selectAll(query), false),
    button("Select none", async () => selected.clear(), !selected.size),
    h("small", { role: "status" }, `${formatNumber(selected.size)} selected`),
    Object.entries(ACTIONS).map(([action, [label]]) => button(label, () => actOnMany(action), !selected.size)),
  );
}

async function selectAll(query) {
  const names = [];
  for (let after = ""; after || !names.length; ) {
    const page = await readPage(query, { after, limit: NAMES_PER_REQUEST });
    if (!page.schedules.length) break;
    names.push(...page.schedules.map((each) => each.name));
    after = page.after;
  }
  for (const name of names) selected.add(name);
}

/** Those that were changed leave the selection, so the rest can be tried again. */
async function actOnMany(action) {
  const [names, [label, remark]] = [[...selected], ACTIONS[action]];
  const subject = names.length === 1 ? titled(names[0]) : plural(names.length, "schedule");
  const shown = names.slice(0, NAMES_SHOWN).map((name) => (titles.get(name) ? titled(name) : name));
  const listed = `${shown.join(", ")}${names.length > NAMES_SHOWN ? " and others" : ""}. ${remark}`;
  const until = action === "until" && (await askUntil(subject, "the time zone of each schedule"));
  if (action === "until" ? !until : !(await askToConfirm(`${label}: ${subject}?`, label, h("p", null, listed)))) return;
  const [request, failed, verb] = [until ? { action: "pause", until } : { action }, [], label.replace("…", " then")];
  let done = 0;
  for (let first = 0; first < names.length; first += NAMES_PER_REQUEST) {
    const some = names.slice(first, first + NAMES_PER_REQUEST);
    try {
      const answer = await change(subject, "/api/v1/bulk/schedules", { ...request, names: some });
      for (const name of answer.done) selected.delete(name);
      failed.push(
        ...answer.failed.map(({ name, error, outcome }) => errorText({ outcome, message: error }, titled(name))),
      );
      done += answer.done.length;
      notify(`${verb}: ${formatNumber(done)} of ${subject} so far`, "waits");
    } catch (error) {
      failed.unshift(errorText(error, `the ${some.length} from ${some[0]} on`));
      break;
    }
  }
  if (!failed.length) notify(`${verb}: done for ${subject}`);
  else
    notify(
      `${verb}: done for ${formatNumber(done)} of ${formatNumber(names.length)}; the others stay selected. ${failed[0]}`,
      "bad",
    );
}
