// The form of a schedule: what it sends, when it is due, and what people call it.

import { isAllowed } from "./api.js";
import { argumentFields, labelOf, valueText } from "./argument_fields.js";
import { keepFocus } from "./components.js";
import { parseCron, range, WEEKDAYS } from "./cron.js";
import { h } from "./dom.js";
import { UNITS_MS } from "./schedule_draft.js";

const TYPES = {
  weekly: "on days of the week",
  monthly: "on days of the month",
  recurring: "every few days, weeks or months",
  every: "at a fixed interval",
  once: "once, at a set time",
  cron: "by a cron expression",
};
export const OVERLAP = {
  skip: "skip the new run",
  queue: "run afterwards",
  merge: "run once afterwards, however late",
  queue_all: "run every occurrence, in order",
  cancel_old: "cancel the previous run",
  allow: "run both",
};
const PRESETS = { "Every day": range(1, 7), Weekdays: range(1, 5), Clear: [] };

const row = (...fields) => h("div", { class: "row" }, fields);
const part = (title, ...children) => h("fieldset", { class: "part" }, h("legend", null, title), children);
const folded = (title, ...children) =>
  h("details", { "data-key": title }, h("summary", null, title), h("div", { class: "part" }, children));
const suggestions = (id, values) =>
  h(
    "datalist",
    { id },
    values.map((value) => h("option", { value })),
  );
const plainButton = (label, onclick, more = {}) =>
  h("button", { type: "button", class: "plain", onclick, ...more }, label);

/** What saving a draft does. */
export const verbOf = ({ schedule, kind }) => (kind === "now" ? "Send" : schedule.isNew ? "Create" : "Save");

/** The form for a draft. */
export function scheduleForm(draft, { signature, suggestedName }, { onChange, onSave, onDiscard }) {
  const { schedule, fields } = draft;
  const controls = controlsOf(draft, onChange);
  const { field, choice, json, area } = controls;
  const mayEdit = isAllowed(schedule.isNew ? "/api/v1/schedules" : `/api/v1/schedules/${schedule.name}/set`);
  const hasParams = Object.keys(schedule.params ?? {}).length > 0;
  const onsubmit = (event) => {
    event.preventDefault();
    if (mayEdit) onSave();
  };
  return h(
    "form",
    { class: "form editor", onsubmit, "data-key": schedule.name },
    part(
      "What",
      schedule.pipeline
        ? h(
            "p",
            null,
            `This schedule starts ${schedule.runs}, with the stages ${schedule.pipeline.stages.map((stage) => stage.name).join(", ")}.`,
          )
        : [
            row(
              field("Job function", "job", {
                required: true,
                list: "functions",
                placeholder: "choose one to see its arguments",
              }),
              field("Queue", "queue", {
                required: !schedule.isNew,
                placeholder: signature.queue ? `default: ${signature.queue}` : "the function's default",
              }),
            ),
            suggestions("functions", signature.offered ?? []),
            signature.schema?.description && h("p", { class: "quiet" }, signature.schema.description),
            argumentFields(draft, "args", signature.schema, onChange),
          ],
      hasParams && [h("h3", null, "Parameters"), argumentFields(draft, "params", null, onChange)],
      folded("Edit as JSON", !schedule.pipeline && json("Arguments", "args"), json("Parameters", "params")),
    ),
    part(
      "When",
      row(
        choice("Run", "type", schedule.isNew ? { now: "once, now", ...TYPES } : TYPES),
        field("Time zone", "zone", { list: "zones", required: true }),
      ),
      suggestions("zones", ["UTC", ...Intl.supportedValuesOf("timeZone")]),
      when(draft, controls, onChange),
      draft.kind !== "now" &&
        folded(
          "Holidays and exceptions",
          row(
            choice("Days", "days", { all: "all days", working: "working days only" }),
            field("Skip the public holidays of", "holidays", { placeholder: "US, DE-BY, NYSE" }),
            field("First day", "first_day", { type: "date" }),
            field("Last day", "last_day", { type: "date" }),
          ),
          field("Skip these days", "exclude", { placeholder: "2027-12-24, 2027-12-31" }),
        ),
      folded(
        "Overlap, deadlines and expiry",
        row(
          choice("If the previous run has not finished", "overlap", OVERLAP),
          schedule.pipeline &&
            fields.overlap === "cancel_old" &&
            choice("The cancelled pipeline", "cancel", { soft: "runs its cleanup", hard: "skips its cleanup" }),
        ),
        row(
          field("Must start by", "start_by", { placeholder: "07:00 or 90m" }),
          field("Must finish by", "finish_by", { placeholder: "07:00 or 90m" }),
          field("Days to keep the schedule after its last run", "forget", {
            type: "number",
            min: 0,
            step: "any",
            placeholder: "forever",
          }),
        ),
      ),
    ),
    part(
      "In the console",
      row(
        field("Schedule title", "title", { maxlength: 200, dir: "auto", placeholder: "in any language" }),
        schedule.isNew &&
          field("Name (used in links and programs)", "name", {
            placeholder: suggestedName,
            pattern: "[A-Za-z0-9_.@\\-]+",
            title: "Use letters, digits and the characters _ . @ -",
          }),
      ),
      area("Description", "description"),
    ),
    Object.keys(draft.conflicts).map((name) => conflict(draft, name, onChange)),
    mayEdit
      ? h(
          "div",
          { class: draft.isEdited ? "submit unsaved" : "submit", "data-key": "submit" },
          field("Reason (saved in the history)", "why"),
          h("button", { class: "strong" }, verbOf(draft)),
          draft.isEdited && h("button", { type: "button", onclick: onDiscard }, "Discard"),
        )
      : h("p", { class: "quiet" }, "You do not have permission to change this schedule."),
  );
}

function conflict(draft, name, onChange) {
  const choose = (label, keepsMine) => {
    const onclick = () => {
      draft.resolve(name, keepsMine);
      onChange();
    };
    return h("button", { type: "button", onclick }, label);
  };
  const label = { type: "When it runs", line: "The cron expression" }[name] ?? labelOf(name.replace(/^args\./, ""));
  return h(
    "div",
    { class: "conflict", role: "alert", "data-key": `conflict ${name}` },
    h("p", null, h("strong", null, label), " was changed by someone else to: ", valueText(draft.conflicts[name])),
    h("div", { class: "acts" }, choose("Keep mine", true), choose("Use theirs", false)),
  );
}

/** Makers of labelled fields that show and change a draft. */
function controlsOf(draft, onChange) {
  const { fields } = draft;
  const oninput = ({ target }) => {
    draft.set(target.name, target.value);
    onChange();
  };
  const labelled = (label, tag, properties, content = null) =>
    h(
      "label",
      { "data-key": properties.name },
      label,
      h(tag, { oninput, onchange: oninput, autocomplete: "off", spellcheck: "false", ...properties }, content),
    );
  return {
    field: (label, name, more = {}) => labelled(label, "input", { name, value: fields[name], ...more }),
    area: (label, name) =>
      labelled(label, "textarea", { name, rows: 1, dir: "auto", spellcheck: "true" }, fields[name]),
    json: (label, name) => labelled(label, "textarea", { name, rows: 5, class: "code" }, fields[name]),
    choice: (label, name, options) =>
      labelled(
        label,
        "select",
        { name },
        Object.entries(options).map(([value, text]) => h("option", { value, selected: value === fields[name] }, text)),
      ),
  };
}

function when(draft, { field, choice }, onChange) {
  const time = { type: "datetime-local", step: "any" };
  if (draft.kind === "now") return null;
  if (draft.kind === "once") return row(field("Date and time", "at", { ...time, required: true }));
  if (draft.kind === "recurring")
    return [
      row(
        field("Every", "interval", { type: "number", min: 1, step: 1, required: true }),
        choice("Unit", "step", { days: "days", weeks: "weeks", months: "months" }),
        field("First run", "start", { ...time, required: true }),
      ),
      h(
        "small",
        null,
        "The schedule runs at the same local time all year. In a month without that day, it runs on the last day.",
      ),
    ];
  if (draft.kind === "every")
    return [
      row(
        field("Every", "every", { type: "number", min: "0.001", step: "any", required: true }),
        choice("Unit", "unit", Object.fromEntries(Object.keys(UNITS_MS).map((each) => [each, each]))),
        field("Counted from", "anchor", time),
      ),
      h(
        "small",
        null,
        `A fixed interval ignores daylight saving time. To keep the local time, choose "${TYPES.recurring}".`,
      ),
    ];
  const pick = (change) => {
    draft.pick(change);
    onChange();
  };
  const note =
    !parseCron(draft.fields.line) &&
    h(
      "p",
      { class: "quiet" },
      "Days and times cannot be picked for this rule. To change it, edit the cron expression or choose another kind of rule.",
    );
  return [
    h("div", { class: "part" }, draft.picked ? [dayPicker(draft.picked, pick), timePicker(draft.picked, pick)] : note),
    h(
      "details",
      { "data-key": "cron", open: !draft.picked, "data-opens": !draft.picked },
      h("summary", null, "Edit as a cron expression"),
      h(
        "div",
        { class: "part" },
        row(field("Minute, hour, day, month, day of the week", "line", { required: !draft.picked, class: "code" })),
      ),
    ),
  ];
}

function dayPicker({ type, days }, pick) {
  const toggle = (day) =>
    h(
      "button",
      {
        type: "button",
        "aria-pressed": String(days.includes(day)),
        onclick: () => pick({ days: days.includes(day) ? days.filter((each) => each !== day) : [...days, day] }),
      },
      type === "weekly" ? WEEKDAYS[day - 1] : day,
    );
  return h(
    "fieldset",
    null,
    h("legend", null, "Days"),
    h(
      "div",
      { class: "acts" },
      h("div", { class: "toggles" }, range(1, type === "weekly" ? 7 : 31).map(toggle)),
      type === "weekly" && Object.entries(PRESETS).map(([label, days]) => plainButton(label, () => pick({ days }))),
    ),
    days.some((day) => day > 28) && h("small", null, "If a month does not have a selected day, that run is skipped."),
  );
}

function timePicker({ times }, pick) {
  const remove = (at) => (event) => {
    pick({ times: times.toSpliced(at, 1) });
    keepFocus(event.target);
  };
  return h(
    "fieldset",
    null,
    h("legend", null, "Times"),
    h(
      "div",
      { class: "acts" },
      times.map((value, at) =>
        h(
          "span",
          null,
          h("input", {
            type: "time",
            name: "time",
            value,
            required: true,
            "aria-label": `Time ${at + 1}`,
            oninput: ({ target }) => pick({ times: times.with(at, target.value) }),
          }),
          times.length > 1 && plainButton("×", remove(at), { "aria-label": `Remove time ${at + 1}` }),
        ),
      ),
      plainButton("Add a time", () => pick({ times: [...times, ""] }), { "data-key": "add" }),
    ),
  );
}
