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
let derived = null; // what follows from the form: {job, signature, preview}
let requests = 0; // for `derived`; only the answer to the last one counts
let typing = 0;

export const topic = "all"; // the state of a run is that of its jobs
export const title = ({ name }) => (name === NEW ? "New schedule" : `Schedule ${name}`);
export const isUnsaved = () => Boolean(draft?.isEdited);

export function enter() {
  [draft, month, derived] = [null, "", null];
  resetGrid();
}

export const leave = () => clearTimeout(typing);

export async function load({ name }) {
  const at = `/api/schedules/${name}`;
  const schedule = name === NEW ? { name: "", revision: 0, isNew: true } : await get(at);
  if (schedule.removed) return schedule;
  const { preview } = await derive(isUnsaved() ? draft : new Draft(schedule));
  if (schedule.isNew) return { ...schedule, past: [] };
  const shownMonth = preview.month || month || new Date().toISOString().slice(0, 7);
  const [activity, grid, past] = await Promise.all([
    get(`${at}/runs`),
    get(`${at}/grid?${gridQuery()}`),
    get(`${at}/grid?days=31&last=${addDays(`${shownMonth}-01`, 30)}`),
  ]);
  return { ...schedule, activity, grid, past: past.days };
}

/** Request the parameters of the function in the form, and the due times of its rule. */
async function derive(current) {
  const [request, { job }] = [++requests, current.fields];
  const [signature, preview] = await Promise.all([
    derived?.job === job ? derived.signature : get(`/api/signature?job=${encodeURIComponent(job)}`),
    previewOf(`/api/schedules/${current.schedule.name || NEW}`, current),
  ]);
  if (request === requests || !derived) derived = { job, signature, preview };
  return derived;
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
      pageHeader(
        data.name,
        restoreButton("Restore", data, data.history.findLast((each) => !each.removed).number, refresh, "strong"),
      ),
      emptyText("This schedule was removed."),
      drift(data),
      history(data, refresh),
    ];
  }
  if (!isUnsaved()) draft = new Draft(data);
  if (data.isNew) return [pageHeader("New schedule"), editor(data, tools)];
  const parts = [editor(data, tools), runGrid(data, data.grid, data.activity.backfill, tools)];
  const shown = { revision: data.revision };
  const skipped = data.state.skipped_in_a_row;
  const last = data.activity.runs.at(-1);
  return [
    pageHeader(
      [data.name, " ", data.paused ? badge("paused") : null],
      actionButton("Run now", `${at}/run`, shown, {
        question: runQuestion(data),
        onDone: ({ job }) => go(pageOf(job)),
      }),
      data.paused
        ? actionButton("Resume", `${at}/resume`, shown, { question: `Resume schedule ${data.name}?`, onDone: refresh })
        : actionButton("Pause", `${at}/pause`, {}, { onDone: refresh }),
      data.undo_to > 0 && restoreButton("Undo the last edit", data, data.undo_to, refresh),
      actionButton("Remove", `${at}/remove`, shown, {
        question: `Remove schedule ${data.name}? It can be restored.`,
        onDone: () => discard(refresh),
      }),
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
    h("div", { class: "beside" }, runList(data, data.activity.runs, refresh), history(data, refresh)),
  ];
}

function editor(stored, tools) {
  const data = { ...stored, signature: derived.signature, preview: derived.preview };
  const { draw, refresh } = tools;
  const onChange = () => {
    draw();
    clearTimeout(typing);
    typing = setTimeout(() => derive(draft).then(draw, refresh), TYPING_MS);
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

const changeList = (changes) =>
  changes.length > 0 &&
  h(
    "ul",
    { class: "changes" },
    changes.map((each) => h("li", null, each)),
  );

/** A button that shows what a version would change, and restores it unless somebody has edited the schedule since. */
function restoreButton(label, { name, history, revision = 0 }, to, refresh, style = "") {
  const version = history.find((each) => each.number === to);
  if (!version) return null;
  const action = version.removed ? `Remove schedule ${name} again?` : `Restore version ${to} of ${name}?`;
  const question = `${action}${isUnsaved() ? " Your changes in the form are discarded." : ""}`;
  const options = { question, details: changeList(version.restore_changes), style, onDone: () => discard(refresh) };
  return actionButton(label, `/api/schedules/${name}/undo`, { to, revision }, options);
}

function history(data, refresh) {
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
          changeList(edit.changes),
          index > 0 && !edit.removed && restoreButton(`Restore version ${edit.number}`, data, edit.number, refresh),
        ),
      ),
    ),
  );
}
