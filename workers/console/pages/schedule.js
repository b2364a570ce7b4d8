// One schedule: its message, its form, which shows the due times during an edit, its runs, and its history.

import { parseObject } from "./json.js";
import { allowedNames, get, isAllowed, post, withoutEffect } from "./api.js";
import { addApprovals, runState } from "./approvals.js";
import { defaultsLeft, labelOf, withModels } from "./argument_fields.js";
import { h } from "./dom.js";
import {
  absoluteTime,
  badge,
  emptyText,
  errorText,
  facts,
  link,
  notify,
  pageHeader,
  relativeTime,
  remindInQuestions,
  section,
} from "./components.js";
import { addDays } from "./dates.js";
import { draftPlace } from "./drafts.js";
import { formatDuration, formatDue, plural, scheduleLabel } from "./format.js";
import { confirmPlan } from "./plan_dialog.js";
import { gridQuery, resetGrid, runGrid } from "./run_grid.js";
import { progressButtons, runProgress } from "./run_progress.js";
import { pageOf, runList } from "./runs.js";
import {
  apiPath,
  nameOf,
  pauseBadge,
  pauseOrResume,
  pauseUntilButton,
  runButton,
  stopRunsButton,
  switchButton,
} from "./schedule_actions.js";
import { Draft, mayHaveSecrets } from "./schedule_draft.js";
import { scheduleForm, verbOf } from "./schedule_form.js";
import { historyList, signature } from "./schedule_history.js";
import { occurrenceButton, skipOverdueButton } from "./schedule_occurrences.js";
import { tagLinks } from "./schedule_parts.js";
import { comparison, nextTimes, scheduleMonth } from "./schedule_preview.js";
import { changeDetails, dueText } from "./schedule_questions.js";
import { isOverdue, loadReadiness, readinessNotice, sendWarning } from "./schedule_readiness.js";
import { reportSaved, restoreButton } from "./schedule_undo.js";

const NEW = "new"; // the form for a new one, unless a schedule has this name and the query does not ask for the form
const TYPING_MS = 150; // delay after the last key before the due times are requested
const ONCE_KEPT_DAYS = "30";
const TITLE_MAX = 200;
const UNUSED = `preview-${crypto.getRandomValues(new Uint32Array(2)).join("")}`;
let draft = null;
let drafted = ""; // its subject
let place = null; // where it is kept
let month = ""; // of the calendar; the current one if empty
let derived = null; // what follows from the form: {job, signature, preview}
let requests = 0; // for `derived`; only the answer to the last one counts
let typing = 0;
let suffix = ""; // of a name that is made up
let isSaving = false;

export const topic = "all"; // the state of a run is that of its jobs
export const title = ({ name, query }) =>
  name === NEW ? (query.has("once") ? "Send once" : "New schedule") : `Schedule ${name}`;
const isUnsaved = () => Boolean(draft?.isEdited);

export function enter() {
  [draft, drafted, month, derived] = [null, "", "", null];
  suffix = crypto.getRandomValues(new Uint32Array(1))[0].toString(36).slice(-5);
  resetGrid();
  remindInQuestions(() => (isUnsaved() && !isSaving ? "Your unsaved changes in the form will not be used." : ""));
}

export function leave() {
  clearTimeout(typing);
  remindInQuestions();
}

/** For a new schedule, the query can name one that it is `like`, and ask to send it `once`. */
export async function load({ name, query }) {
  const [schedule] = await Promise.all([name === NEW ? newOrStored(query) : get(apiPath({ name })), loadReadiness()]);
  const subject = schedule.isNew ? `new schedule ${query}` : `schedule ${name}`;
  place = await draftPlace(subject);
  if (schedule.removed) return schedule;
  // The fields on the page write to the present draft, also while this is loading.
  const isFirstLoad = subject !== drafted;
  if (isFirstLoad) [draft, drafted] = [place.find(Draft.fromJson) ?? firstDraft(schedule, query), subject];
  draft.rebase(schedule);
  if (isFirstLoad && schedule.isNew && !schedule.like && !draft.fields.job) {
    const { offered } = await get("/api/v1/signature");
    if (offered.length === 1) draft.set("job", offered[0]);
  }
  const { preview } = await derive(draft);
  if (schedule.isNew) return { ...schedule, past: [] };
  const [at, shownMonth] = [apiPath(schedule), preview.month || month || new Date().toISOString().slice(0, 7)];
  const [activity, grid, past] = await Promise.all([
    get(`${at}/runs`),
    get(`${at}/grid?${gridQuery()}`),
    get(`${at}/grid?days=31&last=${addDays(`${shownMonth}-01`, 30)}`),
  ]);
  await addApprovals([...activity.runs, ...[...grid.days, ...past.days].map((day) => day.run)]);
  return { ...schedule, activity, grid, past: past.days };
}

async function newOrStored(query) {
  if (!query.size) {
    const { schedules } = await get(`/api/v1/schedules?after=nev~&limit=1`); // the first name from "new" on
    if (schedules[0]?.name === NEW) return get(apiPath({ name: NEW }));
  }
  const like = query.get("like") ?? "";
  return { ...(like && (await get(apiPath({ name: like })))), name: "", revision: 0, isNew: true, like, paused: false };
}

function firstDraft(schedule, query) {
  const made = new Draft(schedule);
  if (schedule.like && schedule.title)
    made.set(
      "title",
      [...(query.has("once") ? `Once: ${schedule.title}` : `Copy of ${schedule.title}`)].slice(0, TITLE_MAX).join(""),
    );
  if (schedule.isNew && query.has("once")) {
    made.set("type", "now");
    made.set("forget", ONCE_KEPT_DAYS);
  }
  return made;
}

/** A name for a new schedule that the user's role covers. */
function suggestedName({ schedule, fields }) {
  const stem = (schedule.like || fields.job || "schedule").replace(/[^\w.@-]/g, "-").slice(0, 80);
  const prefix = isAllowed(apiPath({ name: `${stem}-${suffix}` }))
    ? ""
    : allowedNames("schedules").find((each) => each.endsWith("*"));
  return `${prefix?.slice(0, -1) ?? ""}${stem}-${suffix}`;
}

/** Request the parameters of the function in the form, and the due times of its rule. */
async function derive(current) {
  const [request, { job }] = [++requests, current.fields];
  const [signature, preview] = await Promise.all([
    derived?.job === job && derived.signature.schema
      ? derived.signature
      : get(`/api/v1/signature?job=${encodeURIComponent(job)}`),
    previewOf(current),
  ]);
  if (request === requests || !derived) derived = { job, signature, preview };
  return derived;
}

/** The due times with the edited rule, or why there are none. The other fields need not be valid yet. */
async function previewOf(current) {
  const { name, isNew, like } = current.schedule;
  if (current.kind === "now") return { isNow: true };
  try {
    const settings = current.ruleSettings();
    if (isNew && !like) {
      const tried = await post(`/api/v1/rules/preview?month=${month}`, { settings });
      return { ...tried, after: tried };
    }
    return await post(`${apiPath({ name: name || UNUSED })}/preview?month=${month}`, {
      settings,
      ...(like && { like }),
    });
  } catch (error) {
    return { error: error.message };
  }
}

/** @param {Loaded<typeof load>} data */
export function view(data, route, tools) {
  const { refresh } = tools;
  const history = () => historyList(data, (to) => restore(`Restore version ${to}`, data, to, refresh));
  if (data.removed) {
    const last = data.history.findLast((each) => !each.removed);
    return [
      pageHeader(data.name, last && restore("Restore", data, last.number, refresh, "strong")),
      emptyText("This schedule was removed. Restore it to let it run again."),
      underWay(data, refresh),
      drift(data),
      history(),
    ];
  }
  if (data.isNew)
    return [
      pageHeader(title(route)),
      readinessNotice([{ runs: draft.fields.job, queue: draft.fields.queue }]),
      data.like &&
        h(
          "p",
          { class: "quiet" },
          "All settings are copied from ",
          link(`/schedules/${data.like}`, data.like),
          ", which is not changed.",
        ),
      editor(data, tools),
    ];
  const isSinglePush = !data.pipeline && "at_unix_ms" in data.rule; // it has no days to compare or to backfill
  const parts = [editor(data, tools), !isSinglePush && runGrid(data, data.grid, data.activity.backfill, tools)];
  const skipped = data.state.skipped_in_a_row;
  return [
    pageHeader(
      [h("bdi", null, scheduleLabel(data)), " ", pauseBadge(data, data.rule.zone)],
      isOverdue(data) && [skipOverdueButton(data, tools), runButton(data, refresh, "strong")],
      pauseOrResume(data, refresh, isOverdue(data) ? "" : "strong"),
    ),
    readinessNotice([data]),
    h(
      "section",
      null,
      summary(data, refresh),
      h("div", { class: "acts others" }, otherActions(data, tools)),
      underWay(data, refresh),
      lastProgress(data, refresh),
      skipped > 0 &&
        h(
          "p",
          { class: "bad" },
          `This schedule has skipped ${plural(skipped, "occurrence")} because the previous run had not finished.`,
        ),
      drift(data),
    ),
    data.pipeline ? parts.reverse() : parts,
    h("div", { class: "beside" }, runList(data, data.activity.runs, tools), history()),
  ];
}

/** What it sends, to whom and when. */
function summary(data, refresh) {
  const last = data.activity.runs.at(-1);
  const pauses = data.history.filter((each) => data.pauses.includes(each.number));
  return h(
    "div",
    { class: "card summary" },
    h("p", { class: "sent", dir: "auto" }, data.text || `This schedule starts ${data.runs}.`),
    data.description && h("p", { class: "description quiet", dir: "auto" }, data.description),
    facts(
      ...Object.entries(data.details).map(([name, text]) => [labelOf(name), h("bdi", null, text)]),
      ["When", data.rule_words],
      isOverdue(data) ? ["Overdue since", absoluteTime(data.next_unix_ms)] : ["Next", relativeTime(data.next_unix_ms)],
      ["Covers", data.covers],
      ["Recomputes", data.recompute_ms > 0 && `runs of the last ${formatDuration(data.recompute_ms)}`],
      ["Skips", data.skips_unix_ms.length > 0 && skips(data, refresh)],
      data.missed_unix_ms
        ? ["Last occurrence", [absoluteTime(data.missed_unix_ms), " ", badge("missed")]]
        : ["Last run", last && [link(pageOf(last.id), formatDue(last)), " ", badge(runState(last))]],
      ["Tags", tagLinks(data.tags)],
      ["Paused", pauses.length > 0 && pauses.map((each) => h("div", null, signature(each)))],
      ["Name", scheduleLabel(data) !== data.name && h("code", null, data.name)],
    ),
  );
}

function otherActions(data, { refresh, go }) {
  const copy = (label, query) =>
    isAllowed("/api/v1/schedules") &&
    h("a", { class: "button plain", href: `/schedules/${NEW}?like=${data.name}${query}` }, label);
  return [
    !isOverdue(data) &&
      data.next.length > 0 &&
      !data.paused &&
      switchButton("skip", data, { style: "plain", done: reportSkip, onDone: refresh }),
    pauseUntilButton(data, refresh, "plain"),
    !isOverdue(data) && runButton(data, ({ id }) => go(pageOf(id)), "plain"),
    copy("Send once…", "&once"),
    copy("Duplicate", ""),
    data.history.some((each) => each.number === data.undo_to && !each.removed) &&
      restore("Undo the last edit", data, data.undo_to, refresh, "plain"),
    switchButton("remove", data, { style: "plain", onDone: () => discard(refresh) }),
  ];
}

/** The runs that have not ended; they are a warning if the schedule itself is stopped. */
function underWay(data, refresh) {
  const runs = data.unended_runs;
  if (!runs.length) return null;
  const isStopped = data.removed || data.pauses.length > 0;
  return h(
    "p",
    { class: isStopped ? "bad" : "quiet", "data-key": "under way" },
    link(pageOf(runs[0].id), `${plural(runs.length, "run has", "runs have")} not finished`),
    isStopped ? `, and can still send although the schedule is ${data.removed ? "removed" : "paused"}. ` : ". ",
    !isStopped && !data.pipeline && runs.length === 1 && "To correct its text, edit and save the form below. ",
    stopRunsButton(data, refresh),
  );
}

/** The spawned jobs of the last run, while they need attention. */
function lastProgress(data, refresh) {
  const run = data.activity.runs.at(-1);
  const { waiting, stopped, failed, interrupted } = run?.progress ?? {};
  if (!(waiting || stopped || failed || interrupted)) return null;
  return h(
    "div",
    { class: "card", "data-key": "progress" },
    h("p", null, link(pageOf(run.id), `Run of ${formatDue(run)}`), " ", runProgress(run.progress)),
    h("div", { class: "acts" }, progressButtons(data, run, refresh)),
  );
}

function reportSkip(_, { details }) {
  const [skipped] = details.schedules;
  notify(`${dueText(skipped.before.next[0])} is skipped for ${nameOf(skipped)}`);
}

function skips(data, refresh) {
  const [times, where] = [data.skips_unix_ms, data.rule.zone];
  return [
    times.slice(0, 3).map((each, at) => [at > 0 && ", ", absoluteTime(each, where)]),
    times.length > 3 && " and more",
    ` in ${where} `,
    switchButton("unskip", data, { style: "small", onDone: refresh }),
  ];
}

function editor(stored, tools) {
  const data = {
    ...stored,
    signature: derived.signature,
    preview: derived.preview,
    suggestedName: suggestedName(draft),
  };
  const { draw, refresh } = tools;
  const onChange = () => {
    place.keep(draft, mayHaveSecrets((draft.edits.args ?? "") + (draft.edits.params ?? ""), derived.signature));
    draw();
    clearTimeout(typing);
    typing = setTimeout(() => derive(draft).then(draw, refresh), TYPING_MS);
  };
  const showMonth = (other) => {
    month = other;
    refresh();
  };
  const buttonsOf = (due) => ["skip", "move"].map((action) => occurrenceButton(action, stored, due, tools));
  const overdue = isOverdue(data) && !data.preview.changes?.length ? data.next_unix_ms : 0;
  const heading = data.paused
    ? "Upcoming runs if resumed"
    : isUnsaved()
      ? "Upcoming runs after saving"
      : "Upcoming runs";
  return h(
    "div",
    { class: "beside", "data-key": "editor" },
    scheduleForm(draft, data, { onChange, onSave: () => save(tools), onDiscard: () => discard(refresh) }),
    h(
      "div",
      { class: "previews" },
      data.preview.isNow
        ? h(
            "aside",
            null,
            h("h2", null, "Once, now"),
            h(
              "p",
              { class: "quiet" },
              "The schedule runs only once, as soon as you have confirmed and a worker can run it.",
            ),
          )
        : nextTimes(heading, data.preview, !data.isNew && !data.paused && !isUnsaved() && buttonsOf, overdue),
      data.preview.days && scheduleMonth(data.preview, data.past, data.paused, showMonth),
    ),
  );
}

async function save({ refresh, go }) {
  if (isSaving) return; // a double click
  isSaving = true;
  const [current, own] = [draft, place];
  const name = current.schedule.name || current.fields.name || suggestedName(current);
  const subject = nameOf({ name, title: current.fields.title.trim(), text: current.schedule.text });
  try {
    if (!current.schedule.isNew) {
      // The edits apply to what others have saved meanwhile.
      const stored = await get(apiPath({ name })).catch(withoutEffect);
      if (stored.removed) throw new Error("The schedule has been removed.");
      current.rebase(stored);
    }
    if (!(await confirmSave(current, name, subject))) return;
    own.discard();
    current.clear();
    if (current.schedule.isNew) go(`/schedules/${name}`, { replace: true });
    else refresh();
  } catch (error) {
    notify(errorText(error, subject), "bad");
    refresh();
  } finally {
    isSaving = false;
  }
}

/** Show the plan for a draft, and save it if the person confirms; return the response or null. */
function confirmSave(current, name, subject) {
  const { schedule, fields, kind } = current;
  const { isNew, like } = schedule;
  const { settings, unset } = changesOf(current);
  const { schema } = derived.signature;
  const isNow = kind === "now";
  const defaults =
    isNew || settings.job ? defaultsLeft(schema, settings.job ? settings.args : parseObject(fields.args)) : [];
  const queue = fields.queue || derived.signature.queue;
  const details = async (plan) => {
    const runs = (isNew || plan.details?.outdated_run) && plan.details?.schedules[0]?.after.runs;
    return [
      changeDetails(plan, { tableOfOne: (row) => comparison(row, settings, schema, defaults, isNow) }),
      runs && (await sendWarning([{ runs, queue }], { job: fields.job, queue })),
    ];
  };
  const copied = like && { like, unset, settings: { ...settings, paused: false } };
  const [path, body] = isNew
    ? ["/api/v1/schedules", { name, settings, send_now: isNow, ...copied }]
    : [`${apiPath({ name })}/edit`, { settings, unset, next_period: true }];
  const done = (answer, plan) => reportSaved(`${subject} is saved`, answer, plan);
  return confirmPlan(verbOf(current), path, { ...body, why: fields.why }, { details, isForm: !isNow, subject, done });
}

/** What a draft sends. A new function gets all its arguments, also the models of which no field was touched. */
function changesOf(current) {
  const { settings, unset } = current.changes();
  if (settings.job && derived.job === settings.job) settings.args = withModels(derived.signature.schema, settings.args);
  return { settings, unset };
}

/** Forget the edits, and show what is stored. */
function discard(show) {
  place.discard();
  draft?.clear();
  if (draft?.schedule.isNew) drafted = "";
  return show();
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

function restore(label, data, to, refresh, style = "") {
  const remark = isUnsaved() ? "Your changes in the form are discarded." : "";
  return restoreButton(label, data, { to }, { remark, style, onDone: () => discard(refresh) });
}
