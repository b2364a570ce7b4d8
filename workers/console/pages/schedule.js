// One schedule: its form, which shows the next due times while the user types, and its history.

import { get, isAllowed, post } from "./api.js";
import { formValues, h } from "./dom.js";
import {
  absoluteTime,
  actionButton,
  badge,
  emptyText,
  errorText,
  link,
  notify,
  pageHeader,
  relativeTime,
  section,
} from "./components.js";
import { browserZone, formatClock, formatWeekday, zone } from "./format.js";
import { toJson } from "./json.js";
import { changedSettings, fieldsOf, NEW_RULE, RULE_FIELDS, ruleOf } from "./schedule_fields.js";
import { pageOf, runSections } from "./runs.js";

const NEW = "new";
const TYPING_MS = 150; // delay after the last key before the due times are requested
const OVERLAP = {
  skip: "skip this time",
  queue: "run afterwards",
  cancel_old: "cancel the previous job",
  allow: "run both",
};
let preview = { next: [], error: "" }; // the due times of the edited rule
let previews = 0; // number of requested previews
let edits = null; // unsaved values of the form, if any

export const topic = "all"; // the state of a run is that of its jobs
export const title = ({ name }) => (name === NEW ? "New schedule" : `Schedule ${name}`);
export const enter = () => {
  preview = { next: [], error: "" };
  previews++;
  edits = null;
};
export const isUnsaved = () => edits !== null;

export async function load({ name }) {
  if (name !== NEW) {
    const schedule = await get(`/api/schedules/${name}`);
    return schedule.removed ? schedule : { ...schedule, activity: await get(`/api/schedules/${name}/runs`) };
  }
  const { next } = await post("/api/schedules/try", { rule: NEW_RULE }).catch(() => ({ next: [] })); // the form also works without them
  return { name: "", history: [], isNew: true, next };
}

export function view(data, _route, tools) {
  const { refresh, go } = tools;
  const at = `/api/schedules/${data.name}`;
  const kind = data.pipeline ? "pipeline" : "job";
  if (data.removed) {
    return [
      pageHeader(data.name, actionButton("Restore", `${at}/undo`, {}, { style: "strong", onDone: refresh })),
      emptyText("This schedule was removed."),
      drift(data),
      history(data, at, refresh),
    ];
  }
  return [
    data.isNew
      ? pageHeader("New schedule")
      : pageHeader(
          [data.name, " ", data.paused ? badge("paused") : null],
          actionButton(
            "Run now",
            `${at}/run`,
            {},
            { question: runQuestion(data), onDone: ({ job }) => go(pageOf(job)) },
          ),
          data.paused
            ? actionButton("Resume", `${at}/resume`, {}, { onDone: refresh })
            : actionButton("Pause", `${at}/pause`, {}, { onDone: refresh }),
          data.history.length > 1
            ? actionButton(
                "Undo the last edit",
                `${at}/undo`,
                {},
                {
                  onDone: () => {
                    enter();
                    return refresh();
                  },
                },
              )
            : null,
          actionButton(
            "Remove",
            `${at}/remove`,
            {},
            { question: `Remove schedule ${data.name}? It can be restored.`, onDone: refresh },
          ),
        ),
    data.isNew
      ? null
      : h(
          "p",
          null,
          data.rule_words,
          data.next_unix_ms
            ? [
                ". Next: ",
                absoluteTime(data.next_unix_ms),
                ` in ${zone} `,
                h("small", null, relativeTime(data.next_unix_ms)),
              ]
            : null,
          data.unended ? [". ", link(pageOf(data.unended), `Its last ${kind}`), " is still running or waiting"] : null,
        ),
    drift(data),
    h("div", { class: "beside" }, form(data, tools), due(data)),
    data.isNew ? null : runSections(data, data.activity, refresh),
    data.isNew ? null : history(data, at, refresh),
  ];
}

function form(data, { draw, refresh, go }) {
  const stored = fieldsOf(data);
  const type = edits?.type ?? stored.type;
  const change = (event) => {
    const fields = formValues(event.currentTarget.form ?? event.currentTarget);
    edits = { revision: data.revision ?? 0, ...edits, ...fields };
    if (RULE_FIELDS.includes(event.target.name)) showPreview(ruleOf(data, fields), draw);
    draw();
  };
  const save = async (event) => {
    event.preventDefault();
    const fields = formValues(event.currentTarget);
    try {
      const name = data.name || fields.name;
      const body = {
        ...changedSettings(data, fields),
        why: fields.why,
        revision: edits?.revision ?? data.revision ?? 0,
      };
      const { warnings } = await post(`/api/schedules/${encodeURIComponent(name)}/set`, body);
      enter();
      notify([`${name} is saved`, ...warnings].join("; "));
      if (data.isNew) go(`/schedules/${name}`, { replace: true });
      else refresh();
    } catch (error) {
      notify(error instanceof SyntaxError ? `Arguments or parameters: ${error.message}` : errorText(error), "bad");
    }
  };
  const field = (label, name, value, more = {}) =>
    h(
      "label",
      { "data-key": name },
      label,
      h("input", { name, value, "data-own": true, oninput: change, autocomplete: "off", spellcheck: "false", ...more }),
    );
  const choice = (label, name, value, options) =>
    h(
      "label",
      { "data-key": name },
      label,
      h(
        "select",
        { name, onchange: change, "data-own": true },
        Object.entries(options).map(([each, text]) => h("option", { value: each, selected: each === value }, text)),
      ),
    );
  return h(
    "form",
    { class: "form", onsubmit: save, "data-key": `${data.name} ${edits?.revision ?? data.revision ?? 0}` },
    data.isNew
      ? field("Name", "name", "", {
          required: true,
          pattern: "[A-Za-z0-9_.@\\-]+",
          title: "Letters, digits or any of _ . @ -",
        })
      : null,
    choice("Rule", "type", type, { cron: "cron expression", every: "fixed interval", once: "once" }),
    type === "cron"
      ? field("Minute, hour, day, month, day of the week", "line", stored.line, { required: true, class: "code" })
      : null,
    type === "every"
      ? field("Interval in seconds", "seconds", stored.seconds, {
          type: "number",
          min: "0.001",
          step: "any",
          required: true,
        })
      : null,
    type === "once"
      ? field(`Time, in ${browserZone}`, "at", stored.at, {
          type: "datetime-local",
          step: 1,
          required: true,
        })
      : null,
    field("Time zone", "zone", stored.zone, { list: "zones", required: true }),
    h(
      "datalist",
      { id: "zones" },
      Intl.supportedValuesOf("timeZone").map((each) => h("option", { value: each })),
    ),
    data.pipeline
      ? h(
          "p",
          null,
          `It starts ${data.runs}, with the stages ${data.pipeline.stages.map((stage) => stage.name).join(", ")}.`,
        )
      : [
          field("Job function", "job", stored.job, { required: true }),
          h(
            "label",
            { "data-key": "args" },
            "Arguments, as JSON",
            h(
              "textarea",
              { name: "args", rows: 4, class: "code", "data-own": true, oninput: change, spellcheck: "false" },
              stored.args,
            ),
          ),
          field("Queue", "queue", stored.queue, { required: !data.isNew, placeholder: "as declared" }),
        ],
    choice("If the previous job has not ended", "overlap", stored.overlap, OVERLAP),
    data.pipeline && (edits?.overlap ?? data.overlap) === "cancel_old"
      ? choice("The cancelled pipeline", "cancel", stored.cancel, {
          soft: "still cleans up",
          hard: "skips its clean-up",
        })
      : null,
    h(
      "details",
      { "data-key": "calendar" },
      h("summary", null, "Calendar"),
      h(
        "div",
        { class: "form" },
        choice("Days", "days", stored.days, { all: "all days", working: "working days only" }),
        field("Not on the public holidays of", "holidays", stored.holidays, { placeholder: "US, DE-BY, NYSE" }),
        field("Not on these days", "exclude", stored.exclude, { placeholder: "2027-12-24, 2027-12-31" }),
        field("First day", "first_day", stored.first_day, { type: "date" }),
        field("Last day", "last_day", stored.last_day, { type: "date" }),
      ),
    ),
    h(
      "details",
      { "data-key": "runs" },
      h("summary", null, "Deadlines and parameters"),
      h(
        "div",
        { class: "form" },
        field("Must start by", "start_by", stored.start_by, { placeholder: "07:00 or 90m" }),
        field("Must finish by", "finish_by", stored.finish_by, { placeholder: "07:00 or 90m" }),
        field("Parameters, as JSON", "params", stored.params, { class: "code" }),
      ),
    ),
    field("Reason, for the history", "why", ""),
    edits && data.revision && edits.revision !== data.revision
      ? h(
          "p",
          { class: "bad" },
          "Somebody else has changed this schedule. Reload the page to see the changes; until then it cannot be saved.",
        )
      : null,
    isAllowed("/api/schedules/set")
      ? h("div", { class: "acts" }, h("button", { class: "strong" }, data.isNew ? "Create" : "Save"))
      : null,
  );
}

function due(data) {
  const next = preview.next.length || preview.error ? preview.next : (data.next ?? []);
  return h(
    "aside",
    { "aria-live": "polite" },
    h(
      "h2",
      null,
      preview.next.length
        ? "Due times with the new rule"
        : data.paused
          ? "Due times if it were resumed"
          : "Next due times",
    ),
    preview.error ? h("p", { class: "bad" }, preview.error) : null,
    next.length ? h("p", { class: "quiet" }, `in ${next[0].zone}`) : null,
    next.length
      ? h(
          "ol",
          { class: "due" },
          next.map((each) =>
            h(
              "li",
              null,
              h("strong", null, formatWeekday(each.unix_ms, each.zone), " ", each.there.slice(0, 16).replace("T", " ")),
              each.zone === zone
                ? null
                : h(
                    "small",
                    null,
                    ` ${formatWeekday(each.unix_ms, zone)} ${formatClock(each.unix_ms, zone)} in ${zone}`,
                  ),
            ),
          ),
        )
      : preview.error
        ? null
        : emptyText("Change the rule to see the next ten due times."),
  );
}

/** Request the due times of the edited rule. */
function showPreview(rule, draw) {
  const current = ++previews;
  setTimeout(async () => {
    if (current !== previews) return;
    let found;
    try {
      found = { next: (await post("/api/schedules/try", { rule })).next, error: "" };
    } catch (error) {
      found = { next: [], error: error.message };
    }
    if (current !== previews) return; // the rule has changed again
    preview = found;
    draw();
  }, TYPING_MS);
}

/** The question before a run, which uses the stored schedule and not the form. */
function runQuestion(data) {
  const args = data.pipeline ? "" : ` with ${toJson(data.job.args).slice(0, 300)}`;
  return `Run ${data.runs}${args} now?${edits ? " Your changes in the form are not saved, and do not apply." : ""}`;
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
                {
                  onDone: () => {
                    enter();
                    return refresh();
                  },
                },
              )
            : null,
        ),
      ),
    ),
  );
}
