// One schedule: its form, which shows the due times while the user edits, its runs, and its history.

import { get, post } from "./api.js";
import { h } from "./dom.js";
import {
  absoluteTime,
  actionButton,
  askToConfirm,
  badge,
  emptyText,
  errorText,
  facts,
  link,
  notify,
  pageHeader,
  relativeTime,
  section,
} from "./components.js";
import { addDays } from "./dates.js";
import { plural } from "./format.js";
import { displayJson } from "./json.js";
import { gridQuery, resetGrid, runGrid } from "./run_grid.js";
import { pageOf, runList } from "./runs.js";
import { Draft } from "./schedule_draft.js";
import { scheduleForm } from "./schedule_form.js";
import { comparison, nextTimes, scheduleMonth } from "./schedule_preview.js";

const NEW = "new";
const TYPING_MS = 150; // delay after the last key before the due times are requested
let draft = null;
let month = ""; // of the calendar; the current one if empty
let signature = null; // of the function in the form
let typing = 0;

export const topic = "all"; // the state of a run is that of its jobs
export const title = ({ name }) => (name === NEW ? "New schedule" : `Schedule ${name}`);
export const isUnsaved = () => Boolean(draft?.isEdited);

export function enter() {
  [draft, month, signature] = [null, "", null];
  resetGrid();
}

export async function load({ name }) {
  const at = `/api/schedules/${name}`;
  const schedule = name === NEW ? { name: "", revision: 0, isNew: true } : await get(at);
  if (schedule.removed) return schedule;
  const current = isUnsaved() ? draft : new Draft(schedule);
  const { job } = current.fields;
  if (signature?.job !== job) signature = { job, ...(await get(`/api/signature?job=${encodeURIComponent(job)}`)) };
  const data = { ...schedule, signature, preview: await previewOf(at, current), past: [] };
  if (schedule.isNew) return data;
  const [activity, grid, past] = await Promise.all([
    get(`${at}/runs`),
    get(`${at}/grid?${gridQuery()}`),
    data.preview.month && get(`${at}/grid?days=31&last=${addDays(`${data.preview.month}-01`, 30)}`),
  ]);
  return { ...data, activity, grid, past: past?.days };
}

/** The due times with the edited rule, or why there are none. The other fields need not be valid yet. */
async function previewOf(at, current) {
  try {
    return await post(`${at}/preview?month=${month}`, {
      ...current.ruleSettings(),
      ...(current.schedule.isNew && { job: "preview" }),
    });
  } catch (error) {
    return { error: error.message };
  }
}

export function view(data, _route, tools) {
  const { refresh, go } = tools;
  const at = `/api/schedules/${data.name}`;
  if (data.removed) {
    return [
      pageHeader(data.name, actionButton("Restore", `${at}/undo`, {}, { style: "strong", onDone: refresh })),
      emptyText("This schedule was removed."),
      drift(data),
      history(data, at, refresh),
    ];
  }
  if (!isUnsaved()) draft = new Draft(data);
  if (data.isNew) return [pageHeader("New schedule"), editor(data, tools)];
  const parts = [editor(data, tools), runGrid(data, data.grid, data.activity.backfill, tools)];
  const skipped = data.state.skipped_in_a_row;
  const last = data.activity.runs.at(-1);
  return [
    pageHeader(
      [data.name, " ", data.paused ? badge("paused") : null],
      actionButton("Run now", `${at}/run`, {}, { question: runQuestion(data), onDone: ({ job }) => go(pageOf(job)) }),
      data.paused
        ? actionButton("Resume", `${at}/resume`, {}, { onDone: refresh })
        : actionButton("Pause", `${at}/pause`, {}, { onDone: refresh }),
      data.history.length > 1 &&
        actionButton("Undo the last edit", `${at}/undo`, {}, { onDone: () => discard(refresh) }),
      actionButton(
        "Remove",
        `${at}/remove`,
        {},
        { question: `Remove schedule ${data.name}? It can be restored.`, onDone: () => discard(refresh) },
      ),
    ),
    h(
      "section",
      null,
      facts(
        ["When", data.rule_words],
        ["Next", relativeTime(data.next_unix_ms)],
        ["Last run", last && [link(pageOf(last.id), last.due_text), " ", badge(last.state)]],
        ["Not ended", data.unended !== last?.id && data.unended && link(pageOf(data.unended), "an earlier run")],
      ),
      skipped > 0 &&
        h(
          "p",
          { class: "bad" },
          `It has skipped ${plural(skipped, "due time")} because the previous run had not ended.`,
        ),
      drift(data),
    ),
    data.pipeline ? parts.reverse() : parts,
    h("div", { class: "beside" }, runList(at, data.activity.runs, refresh), history(data, at, refresh)),
  ];
}

function editor(data, tools) {
  const { draw, refresh } = tools;
  const onChange = () => {
    draw();
    clearTimeout(typing);
    typing = setTimeout(refresh, TYPING_MS);
  };
  const showMonth = (other) => {
    month = other;
    refresh();
  };
  const heading = data.paused
    ? "Due times if it were resumed"
    : isUnsaved()
      ? "Due times after saving"
      : "Next due times";
  return h(
    "div",
    { class: "beside", "data-key": "editor" },
    scheduleForm(draft, data, { onChange, onSave: () => save(tools), onDiscard: () => discard(refresh) }),
    h(
      "div",
      { class: "previews" },
      nextTimes(heading, data.preview),
      !data.preview.error && scheduleMonth(data.preview, data.past, data.paused, showMonth),
    ),
  );
}

/** Show before and after, and then store exactly that: both requests name the revision that was edited. */
async function save({ refresh, go }) {
  const { schedule, fields } = draft;
  const name = schedule.name || fields.name;
  const at = `/api/schedules/${encodeURIComponent(name)}`;
  const verb = schedule.isNew ? "Create" : "Save";
  try {
    const body = { ...draft.settings(), why: fields.why, revision: schedule.revision };
    const preview = await post(`${at}/preview`, body);
    if (!preview.changes.length) return notify("Nothing has changed.");
    if (document.querySelector("dialog[open]")) return; // a double click
    if (!(await askToConfirm(`${verb} ${name} like this?`, verb, comparison(preview, body, schedule.paused)))) return;
    await post(`${at}/set`, body);
    notify(`${name} is saved`);
    discard(schedule.isNew ? () => go(`/schedules/${name}`, { replace: true }) : refresh);
  } catch (error) {
    notify(errorText(error), "bad");
  }
}

/** Forget the edits, and show what is stored. */
function discard(show) {
  if (draft) draft.edits = {};
  return show();
}

/** The question before a run, which uses the stored schedule and not the form. */
function runQuestion(data) {
  const args = data.pipeline ? "" : ` with ${displayJson(data.job.args).slice(0, 300)}`;
  return `Run ${data.runs}${args} now?${isUnsaved() ? " Your changes in the form are not saved, and do not apply." : ""}`;
}

/** How the schedule differs from the code or file that declares it. */
function drift({ declared }) {
  if (!declared?.lines.length) return null;
  const lines = declared.lines.map((each) => h("li", null, each));
  return section(
    `Differs from ${declared.source || "the code"}`,
    h("ul", { class: declared.conflicts.length ? "drift bad" : "drift" }, lines),
  );
}

function history(data, at, refresh) {
  const newestFirst = [...data.history].reverse();
  return section(
    "History",
    h(
      "ol",
      { class: "history" },
      newestFirst.map((edit, index) =>
        h(
          "li",
          { "data-key": edit.number },
          h(
            "p",
            null,
            h("strong", null, `${edit.number}. ${edit.what}`),
            " ",
            absoluteTime(edit.at_unix_ms),
            ` by ${edit.by || "?"}`,
            edit.why ? `: ${edit.why}` : "",
          ),
          edit.changes.length
            ? h(
                "ul",
                { class: "changes" },
                edit.changes.map((each) => h("li", null, each)),
              )
            : null,
          index
            ? actionButton(
                `Restore version ${edit.number}`,
                `${at}/undo`,
                { to: edit.number },
                { onDone: () => discard(refresh) },
              )
            : null,
        ),
      ),
    ),
  );
}
