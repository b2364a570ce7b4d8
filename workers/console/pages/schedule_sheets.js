// Schedules as a spreadsheet: the export, and imports and edits of many with their preview and progress.

import { get, post, withoutEffect } from "./api.js";
import { badge, beforeAndAfter, emptyText, errorText, link, notify, progressText, table } from "./components.js";
import { wallTime } from "./dates.js";
import { formValues, h } from "./dom.js";
import { chosenName, formatBytes, formatNumber, formatTime, plural, zone } from "./format.js";
import { absentRows, sendingSummary } from "./schedule_absent_rows.js";
import { choice } from "./schedule_parts.js";
import { occurrenceList } from "./schedule_questions.js";
import { rowPairs } from "./schedule_row_pairs.js";
import { relatedSheets, sheetQuestion, suggestedSheet } from "./schedule_sheet_choice.js";
import { columnLabel, layoutFields, layoutQuestion } from "./schedule_sheet_layout.js";
import { undoOfferButton } from "./schedule_undo.js";

const PATH = "/api/v1/schedule-changes";
const FILE_BYTES_MAX = 1_450_000; // in base64, it must fit a request
const ROWS_SHOWN = 50; // more on request
const PROGRESS_MS = 250;
const LONG_MS = 600_000; // for thousands of rows on a busy machine
const ENCODINGS = {
  "": "Unicode (UTF-8, UTF-16)",
  "windows-1252": "Western (Windows)",
  macintosh: "Western (Mac)",
  gb18030: "Chinese, simplified",
  big5: "Chinese, traditional",
  shift_jis: "Japanese",
  "windows-1250": "Central European",
  "windows-1251": "Cyrillic",
};
const STALE = "Something has changed, and nothing was done. Check the new preview before you apply it.";
const DATE_ORDERS = { "": "Detect automatically", dmy: "day/month/year", mdy: "month/day/year" };
const ROW_OPTIONS = { resume: "Resume it", everybody: "Send it to everybody again" };
const COLUMNS = ["time", "days", "date", "zone", "title", "first_day", "last_day", "text"];

/** The import or edit on the page: {kind, body, file, reading, answers, rowsShown} and one of progress, error, plan and result. */
let current = null;
/** The functions for which a template is offered, once the user has asked for one. */
let templates = [];

export function forgetChanges() {
  current = null;
}

export const exportSchedules = (filters) => download("schedule-export", filters, `schedules ${filters.search ?? ""}`);

/** Save a CSV file, with the separator that spreadsheets expect in this language.
 * @param {"schedule-export" | "schedule-template"} route */
async function download(route, parameters, subject) {
  const separator = (1.5).toLocaleString().includes(",") ? ";" : ",";
  const { file } = await get(`/api/v1/${route}?${new URLSearchParams({ ...parameters, separator })}`).catch(
    withoutEffect,
  );
  const bytes = Uint8Array.from(atob(file), (each) => each.charCodeAt(0));
  const href = URL.createObjectURL(new Blob([bytes], { type: "text/csv" }));
  const name = `${subject.slice(0, 60)} ${wallTime(Date.now(), zone).replace("T", " ").replaceAll(":", "")}`;
  h("a", { href, download: `${name.replace(/[^\p{L}\p{N}]+/gu, "-")}.csv` }).click();
  URL.revokeObjectURL(href);
}

const offeredFunctions = async () => (await get("/api/v1/signature").catch(withoutEffect)).offered;
const downloadTemplate = (job) => download("schedule-template", { job, zone }, `template ${job}`);

function templateButtons(draw) {
  const button = (label, act) =>
    h("button", { type: "button", class: "small", onclick: () => act().catch(report) }, label);
  const ask = async () => {
    const offered = await offeredFunctions();
    if (offered.length < 2) return downloadTemplate(offered[0] ?? "");
    templates = offered;
    draw();
  };
  return [
    button("Download a template", ask),
    templates.map((job) => [" ", button(`for ${job}`, () => downloadTemplate(job))]),
  ];
}

/** Recognize a file, and load its preview.
 *
 * `reading` has the file and the person's choices: {file, encoding, sheet, dates, layout, ownSheet}. */
function previewFile(reading, draw) {
  const { file, encoding, sheet, dates, layout, ownSheet } = reading;
  const bodyOf = async (work) => {
    work.reading = reading;
    work.progress = { stage: "checking" };
    draw();
    const content = { file: await base64Of(file), encoding, sheet, dates, ...layout };
    const name = sheet ? `${file.name} (${sheet})` : file.name;
    const [found, functions] = await Promise.all([
      post(`${PATH}/import/recognize`, { ...content, name, source: ownSheet?.source }, LONG_MS),
      offeredFunctions(),
    ]);
    work.file = { ...found, functions };
    const saved = { saved_unix_ms: Math.trunc(file.lastModified) };
    const read = { ...content, ...layoutFields(found.layout), encoding: encoding || found.encoding };
    const answer = ownSheet ?? suggestedSheet(found);
    return answer && { ...read, ...saved, zone, moves: true, ...answer };
  };
  return preview("import", bodyOf, draw);
}

/** Whether an option for reading the file is in use, or can make a difference. */
const needsOption = (name) => Boolean(current?.reading?.[name] || current?.file?.options.includes(name));

export function importForm({ draw, go }) {
  const check = async (event) => {
    event.preventDefault();
    const { elements } = event.currentTarget;
    const [file] = elements.file.files;
    if (!file) return;
    // An encoding that was chosen for one file would garble the next.
    if (event.target.name === "file" && elements.encoding) elements.encoding.value = "";
    const { encoding = "", dates = "", sheet = "" } = formValues(event.currentTarget);
    const isSameSheet = event.target.name === "dates" && current?.reading;
    if (!isSameSheet && current) current.file = null;
    // Nothing remembers the matched columns until an import succeeds, so a corrected file keeps them.
    const isCorrected = !current?.result && reading.file?.name === file.name && reading.sheet === sheet;
    const layout = isCorrected ? reading.layout : {};
    await previewFile({ layout, ...(isSameSheet && reading), file, encoding, sheet, dates }, draw);
  };
  const reading = current?.reading ?? {};
  const chosen = current?.body ?? {};
  const asks = current?.file && !current.result;
  const own = { "data-own": true };
  // Otherwise, choosing the same file again after fixing it would be no change.
  const onclick = ({ target }) => (target.value = "");
  return [
    h(
      "p",
      { class: "description" },
      "Each row of an Excel or CSV file creates or changes one schedule. You can review all changes before you apply them. ",
      `New rows without a time zone use ${zone}. `,
      templateButtons(draw),
    ),
    h(
      "form",
      { class: "filters", onsubmit: check, onchange: check, "data-key": "import" },
      h(
        "label",
        { class: "wide" },
        "Excel (.xlsx) or CSV file",
        h("input", {
          type: "file",
          name: "file",
          accept: ".xlsx,.csv,.tsv,.txt",
          disabled: isSaving(),
          onclick,
          ...own,
        }),
      ),
      needsOption("sheet") &&
        h(
          "label",
          { "data-key": "sheet" },
          "Worksheet",
          h("input", { name: "sheet", value: reading.sheet, disabled: isSaving(), ...own }),
        ),
      needsOption("encoding") &&
        choice("Encoding", "encoding", ENCODINGS, reading.encoding || current.file?.encoding, { disabled: isSaving() }),
      needsOption("dates") && choice("Date order", "dates", DATE_ORDERS, reading.dates, { disabled: isSaving() }),
    ),
    asks &&
      (current.body || (current.file.is_doubtful && !current.progress)) &&
      sheetQuestion(current.file, chosen, (ownSheet) => previewFile({ ...reading, ownSheet }, draw), isSaving()),
    asks &&
      current.body !== null &&
      current.file.layout &&
      layoutQuestion(
        current.file.layout,
        current.file.functions,
        reading.layout,
        (layout) => previewFile({ ...reading, layout }, draw),
        isSaving(),
      ),
    outcome("import", { draw, go }),
  ];
}

/** `columns` are those of the arguments that the selected schedules are known to have. */
export function editOfMany({ names, columns }, { draw, go }) {
  if (!names.length) return emptyText("Select schedules in ", link("/schedules", "the list"), " first.");
  const field = (label, name, more) => h("label", null, label, h("input", { name, "data-own": true, ...more }));
  const form = (key, bodyOf, ...fields) => {
    const onsubmit = (event) => {
      event.preventDefault();
      const body = { names, ...bodyOf(formValues(event.currentTarget)) };
      preview("edit", async () => body, draw);
    };
    const button = h("button", { disabled: isSaving() }, "Show the changes");
    const oninput = () => {
      if (!isSaving()) forgetChanges(); // the preview, and its button, are for the previous values
      draw();
    };
    return h("form", { class: "filters", onsubmit, oninput, "data-key": key }, fields, button);
  };
  const options = [...new Set([...COLUMNS, ...columns])].map((value) => h("option", { value }));
  return [
    h("p", null, `Change ${plural(names.length, "selected schedule")}: set a column, or replace a text.`),
    form(
      "set",
      ({ column, cell }) => ({ cells: { [column]: cell } }),
      field("Column, such as time or text", "column", { required: true, list: "columns" }),
      h("datalist", { id: "columns" }, options),
      field("New value (leave empty for the default)", "cell"),
    ),
    form(
      "replace",
      (replace) => ({ replace }),
      field("Text in titles and messages", "old", { required: true }),
      field("Replace it with", "new"),
    ),
    outcome("edit", { draw, go }),
  ];
}

const isSaving = () => Boolean(current?.progress && current.plan);
const report = (error) => notify(errorText(error), "bad");

async function base64Of(file) {
  if (file.size > FILE_BYTES_MAX)
    throw new Error(`The file is larger than ${formatBytes(FILE_BYTES_MAX)}. Split it, or use coord schedule import.`);
  const buffer = await file.arrayBuffer().catch(() => Promise.reject(new Error("Choose the file again.")));
  return btoa(Array.from(new Uint8Array(buffer), (each) => String.fromCharCode(each)).join(""));
}

async function preview(kind, bodyOf, draw) {
  // What was entered beside a preview also holds for the one that replaces it.
  const isSame = current?.kind === kind && !current.result;
  const answers = isSame ? current.answers : { why: "", stop_runs: false, stop_paused_runs: true };
  const { file, reading } = current?.kind === kind ? current : {};
  const work = { kind, answers, file, reading, rowsShown: ROWS_SHOWN };
  current = work;
  try {
    work.body = await bodyOf(work);
    if (!work.body) {
      work.progress = null; // until the person has said which sheet it is
      return draw();
    }
    work.plan = await send(work, "preview=true", draw);
    // As in the edit of one schedule, nothing is sent twice unless one clears the box.
    const repeats = work.plan.details?.changes.some((each) => each.repeats);
    if (current === work && !("next_period" in work.body) && repeats)
      return preview(kind, async () => ({ ...work.body, next_period: true }), draw);
  } catch (error) {
    work.progress = null;
    work.error = error.message;
  }
  draw();
}

async function apply(work, draw) {
  try {
    work.result = await send(work, `expect=${work.plan.token}`, draw);
    work.plan = null;
  } catch (error) {
    work.plan = error.plan;
    work.error = error.plan ? STALE : errorText(error);
    if (work !== current) report(error);
  }
  draw();
}

/** Send a request, and ask for its progress until it is answered. */
async function send(work, query, draw) {
  // A preview finds out whether a run would repeat. A confirmation repeats none, unless that was chosen.
  const body = { next_period: query.startsWith("expect"), ...work.body, ...work.answers };
  const progress = crypto.getRandomValues(new Uint32Array(2)).join("-");
  work.progress = { stage: "checking" };
  draw();
  const ask = async () => {
    const found = await get(`${PATH}/progress?progress=${progress}`).catch(() => null); // the request itself will tell
    if (!work.progress) return;
    if (found?.stage) work.progress = found;
    draw();
    timer = setTimeout(ask, PROGRESS_MS);
  };
  let timer = setTimeout(ask, PROGRESS_MS);
  try {
    return await post(`${PATH}/${work.kind}?${query}`, { ...body, progress }, LONG_MS);
  } finally {
    work.progress = null;
    clearTimeout(timer);
  }
}

function outcome(kind, { draw, go }) {
  const work = current;
  if (work?.kind !== kind) return null;
  const part = (key, ...content) => h("section", { class: "changes", "data-key": key }, content);
  if (work.progress) {
    const { stage, total } = work.progress;
    const doing = stage === "saving" ? "Saving: " : "Checking: ";
    return part("progress", h("p", { role: "status" }, doing, total ? progressText(work.progress) : "…"));
  }
  if (work.result) return part("result", resultOf(work.result, go));
  const problem = work.error ?? (work.plan?.details ? "" : work.plan?.refusal);
  const alert = problem && h("p", { class: "bad", role: "alert" }, problem);
  return work.plan?.details ? part("preview", alert, previewOf(work, draw)) : alert && part("error", alert);
}

function resultOf({ action, created, changed, removed, warnings }, go) {
  const undo = { label: "Undo", path: `/api/v1/schedule-actions/${action}/undo`, body: {} };
  const showActions = () => {
    forgetChanges();
    go("/activity");
  };
  return [
    h(
      "div",
      { role: "status" },
      h(
        "h2",
        null,
        `Done: ${formatNumber(created)} created, ${formatNumber(changed)} changed`,
        removed > 0 && `, ${formatNumber(removed)} removed`,
      ),
    ),
    warningsOf(warnings),
    h(
      "div",
      { class: "acts" },
      h("a", { class: "button", href: "/schedules?view=day" }, "Show the calendar"),
      action && undoOfferButton(undo, null, showActions),
    ),
  ];
}

const countRemoved = (work) => work.plan.details.absent.filter((row) => row.is_removed).length;

function previewOf(work, draw) {
  const {
    changes,
    bad_rows: refused,
    unchanged,
    skipped,
    pairs,
    warnings,
    conflicts,
    to_record: toRecord,
    absent,
    encoding,
    moved,
  } = work.plan.details;
  const ambiguous = new Set(pairs.filter(({ name }) => name === null).map(({ row }) => row));
  const bad = refused.filter(({ row }) => !ambiguous.has(row));
  const removed = countRemoved(work);
  const hasChanges = changes.length + removed > 0;
  const revise = (revised) => preview("import", async () => ({ ...work.body, ...revised }), draw);
  const created = changes.filter((each) => each.is_new).length;
  const counts = `${formatNumber(created)} to create, ${formatNumber(changes.length - created)} to change${removed ? `, ${formatNumber(removed)} to remove` : ""}`;
  const rowColumn = work.kind === "import" ? [["row", (each) => each.row]] : [];
  const showMore = () => {
    work.rowsShown *= 10;
    draw();
  };
  const badColumns = [
    ...rowColumn,
    ["schedule", (each) => h("bdi", null, each.label)],
    ["error", (each) => [each.error, each.option && settleButton(each, work, draw)], "bad"],
  ];
  const warningCount = (change) => change.warnings.length + Number(change.stays_paused);
  const warned = changes.toSorted((a, b) => warningCount(b) - warningCount(a));
  const shown = (bad.length ? bad : warned).slice(0, work.rowsShown);
  const hidden = (bad.length || Math.max(changes.length, absent.length, pairs.length)) - work.rowsShown;
  const more =
    hidden > 0 && h("button", { type: "button", onclick: showMore }, `Show more (${formatNumber(hidden)} remaining)`);
  if (ambiguous.size && !bad.length)
    return [h("h2", null, "Nothing is changed until you have chosen"), rowPairs(work, revise), more];
  const rest = `${formatNumber(unchanged)} unchanged${skipped ? `, ${formatNumber(skipped)} skipped` : ""}`;
  const key = (each) => `${each.row} ${each.name}`;
  return [
    work.kind === "import" &&
      !bad.length && [
        sendingSummary(work.plan.details),
        rowPairs(work, revise),
        absentRows(work, revise),
        !work.body.partial && relatedSheets(work.file, work.body.source),
      ],
    bad.length
      ? h("h2", { class: "bad" }, `${plural(bad.length, "invalid row")}; nothing is changed until all are fixed`)
      : h("h2", null, hasChanges ? `${counts}, ${rest}` : "Nothing would change"),
    encoding && h("p", { class: "quiet" }, `Read as ${encoding}. If letters look wrong, choose another encoding.`),
    warningsOf(warnings.slice(conflicts.length)),
    !bad.length && conflictChoices(work, draw),
    !bad.length &&
      !hasChanges &&
      toRecord > 0 &&
      h(
        "p",
        null,
        h("button", { type: "button", onclick: () => apply(work, draw) }, "Remember this file"),
        " The next import then applies only what you change in it.",
      ),
    !bad.length && hasChanges && applyForm(work, draw),
    bad.length > 0 && table("Invalid rows", badColumns, shown, key),
    !bad.length &&
      changes.length > 0 &&
      table(
        "Changes (rows with warnings first)",
        [...rowColumn, ...changeColumns(new Set(moved), work, revise)],
        shown,
        key,
      ),
    more,
  ];
}

const cellChanges = (cells) =>
  beforeAndAfter(cells.map(({ column, before, after }) => [columnLabel(column), before, after]));

/** The message of a new row, and its other cells below it. */
function newRowCells(cells, text) {
  const others = cells.filter(({ column, after }) => column !== "title" && after !== text);
  const cell = ({ column, after }, index) => [index > 0 && " · ", `${columnLabel(column)}: `, h("bdi", null, after)];
  return [h("bdi", null, text), h("small", null, others.map(cell))];
}

/** The rows that disagree with an edit. Choosing a side loads a new preview. */
function conflictChoices(work, draw) {
  const { conflicts, kept_edits: kept } = work.plan.details;
  const sideButton = (label, rows, side) => {
    const onclick = () => {
      const choices = { ...work.body.choices, ...Object.fromEntries(rows.map((row) => [row.name, side])) };
      preview("import", async () => ({ ...work.body, choices }), draw);
    };
    const isChosen = rows.every((row) => row.choice === side);
    return h("button", { type: "button", "aria-pressed": String(isChosen), onclick }, label);
  };
  const sides = (rows, suffix = "") =>
    h(
      "div",
      { class: "acts sides" },
      sideButton(`Keep current${suffix}`, rows, "current"),
      sideButton(`Use file${suffix}`, rows, "file"),
    );
  const columns = [
    ["row", (row) => row.row],
    ["schedule", (row) => [h("bdi", null, row.title), h("small", null, row.reason)]],
    [
      "if you use the file",
      (row) => (row.is_removed ? "The schedule was removed. The file would restore it." : cellChanges(row.cells)),
      "cells",
    ],
    ["choice", (row) => sides([row])],
  ];
  const list = (id, title, rows, open) =>
    rows.length > 0 &&
    h(
      "details",
      { id, open, "data-key": id },
      h("summary", null, title),
      rows.length > 1 && sides(rows, " for all"),
      table(title, columns, rows, (row) => row.name),
    );
  return [
    list("conflicts", `${plural(conflicts.length, "conflict")}: choose which value to keep`, conflicts, true),
    list(
      "kept-edits",
      `${plural(kept.length, "schedule")} changed outside the file`,
      kept,
      kept.some((row) => row.choice === "file"),
    ),
  ];
}

/** Returns the change of a request that turns one of the ROW_OPTIONS on or off for a row. */
function withRowOption({ body }, option, name, isOn) {
  const others = (body[option] ?? []).filter((other) => other !== name);
  return { [option]: isOn ? [...others, name] : others };
}

/** The choice that makes an invalid row valid. An edit of many has only one choice for all rows. */
function settleButton({ name, option }, work, draw) {
  const isImport = work.kind === "import";
  if (!isImport && option !== "everybody") return null;
  const revised = isImport ? withRowOption(work, option, name, true) : { next_period: false };
  const onclick = () => preview(work.kind, async () => ({ ...work.body, ...revised }), draw);
  const label = isImport ? ROW_OPTIONS[option] : "Send all selected pushes to everybody again";
  return h("p", null, h("button", { type: "button", onclick }, label));
}

/** The checkboxes of an imported row that is paused or half-sent. */
function rowOptions({ name, stays_paused: staysPaused, sends_to: sendsTo }, work, revise) {
  const box = (option, isOffered) => {
    const checked = Boolean(work.body[option]?.includes(name));
    if (work.kind !== "import" || !(isOffered || checked)) return null;
    const onchange = ({ target }) => revise(withRowOption(work, option, name, target.checked));
    const input = h("input", { type: "checkbox", name: option, checked, onchange });
    return h("label", { class: "choice" }, input, ROW_OPTIONS[option]);
  };
  return [
    staysPaused && h("p", { class: "bad" }, "It stays paused, and sends nothing."),
    box("resume", staysPaused),
    box("everybody", sendsTo === "rest"),
  ];
}

/** @returns {any[][]} */
const changeColumns = (moved, work, revise) => [
  [
    "schedule",
    ({ name, title, is_new: isNew }) => [
      h("bdi", null, title),
      " ",
      isNew && badge("new"),
      moved.has(name) && badge("existing"),
      title !== name && chosenName({ name, title }) && h("small", null, name),
    ],
  ],
  [
    "changes",
    (change) => [
      change.is_new ? newRowCells(change.cells, change.text) : cellChanges(change.cells),
      occurrenceList(change.occurrences, change.warnings),
      warningsOf(change.warnings, "bad"),
      rowOptions(change, work, revise),
    ],
    "cells",
  ],
  ["next run", (each) => formatTime(each.next_unix_ms) || "none"],
];

/** A half-sent push of an import has its own checkbox. */
const isKeptFromRepeating = ({ sends_to: sendsTo, occurrences }) =>
  !sendsTo && occurrences.some(({ effect }) => effect === "not_repeated");
const isPause = ({ column, after }) => column === "paused" && after !== "";

function applyForm(work, draw) {
  const { answers } = work;
  const { details, effects, notes } = work.plan;
  const { changes } = details;
  const onsubmit = (event) => {
    event.preventDefault();
    if (!work.progress) apply(work, draw);
  };
  const stopBox = (name, label, disabled = false) => {
    const onchange = ({ target }) => {
      answers[name] = target.checked;
      preview(work.kind, async () => work.body, draw);
    };
    const box = h("input", { type: "checkbox", name, checked: answers[name] || disabled, disabled, onchange });
    return h("label", { class: "choice" }, box, label);
  };
  const why = { value: answers.why, oninput: ({ target }) => (answers.why = target.value) };
  const style = countRemoved(work) > 0 ? "strong danger" : "strong";
  const onkeydown = (event) => {
    const isDestructive = countRemoved(work) > 0 || answers.stop_runs;
    if (event.key === "Enter" && isDestructive) event.preventDefault();
  };
  const onchange = ({ target }) =>
    preview(work.kind, async () => ({ ...work.body, next_period: target.checked }), draw);
  const upcoming = changes.map((each) => each.next_unix_ms ?? 0).filter((time) => time > Date.now());
  const stops = countRemoved(work) > 0 || changes.some((each) => !each.is_new && each.cells.some(isPause));
  return [
    upcoming.length > 0 &&
      h("p", null, `The earliest upcoming run is ${formatTime(Math.min(...upcoming))} in ${zone}.`),
    [...effects, ...notes].map((sentence) => h("p", null, sentence)),
    "next_period" in work.body &&
      (work.kind === "edit" || !work.body.next_period || changes.some(isKeptFromRepeating)) &&
      h(
        "label",
        { class: "choice" },
        h("input", { type: "checkbox", checked: work.body.next_period, onchange }),
        "Do not send an occurrence again if it has already run",
      ),
    stops && stopBox("stop_paused_runs", "Stop the runs of paused and removed schedules", answers.stop_runs),
    changes.some((each) => !each.is_new) && stopBox("stop_runs", "Stop the runs that still use the old text"),
    h(
      "form",
      { class: "filters", id: "apply", onsubmit },
      h("label", { class: "wide" }, "Reason (saved in the history)", h("input", { name: "why", onkeydown, ...why })),
      h("button", { class: style }, `Apply to ${plural(changes.length + countRemoved(work), "schedule")}`),
    ),
  ];
}

/** Only the warnings of a changed row are red, because they are about what it will or will not send. */
const warningsOf = (warnings, style = "notice") => [
  warnings.slice(0, ROWS_SHOWN).map((warning) => h("p", { class: style }, warning)),
  warnings.length > ROWS_SHOWN &&
    h("p", { class: style }, `and ${plural(warnings.length - ROWS_SHOWN, "more warning")}`),
];
