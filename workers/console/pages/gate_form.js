// The form to create or edit a gate. Nothing is changed before it is saved.

import { h } from "./dom.js";
import { draftPlace } from "./drafts.js";
import { browserZone, dateTimeField } from "./format.js";
import { confirmPlan } from "./plan_dialog.js";

/** @type {Record<string, [label: string, blank: () => object]>} */
const KINDS = {
  queue: ["jobs in a queue", () => ({ type: "queue", queue: "", at_least: 1 })],
  waited: ["a job that has waited", () => ({ type: "waited", queue: "", for_ms: 300_000 })],
  drained: ["a drained queue", () => ({ type: "drained", queue: "" })],
  pipeline: ["a pipeline", () => ({ type: "pipeline", pipeline: "", well: true, within_ms: 0 })],
  signal: ["an approval", () => ({ type: "signal", name: "" })],
  time: ["a time", () => ({ type: "time", at_unix_ms: Date.now() + 3_600_000 })],
  job: ["a job", () => ({ type: "job", job: "", ended: true })],
  any: ["any of several", () => ({ type: "any", of: [KINDS.signal[1]()] })],
  all: ["all of several", () => ({ type: "all", of: [KINDS.signal[1]()] })],
};
const PLACES = {
  ready: "ready or parked",
  claimable: "ready, not parked",
  held: "running",
  later: "scheduled for later",
  parked: "parked",
  dead: "dead",
  done: "finished",
};
const REARMS = {
  never: "stays open",
  empty: "closes after each batch",
  unmet: "closes when the conditions are no longer met",
};

let draft = null; // {gate, before}: the edited gate, and the saved one
let place = null;

/** Continue with the draft of a gate, if there is one. */
export async function open(name) {
  place = await draftPlace(`gate ${name}`);
  draft = place.find() ?? null;
}

/** Whether a gate is being edited. */
export const isEdited = () => draft !== null;

function fieldsOf(gate) {
  const {
    name = "",
    condition = KINDS.signal[1](),
    queue = "",
    rearm = "never",
    note = "",
    hold_returned = false,
    admit_late = false,
  } = gate ?? {};
  return { name, condition, queue, rearm, note, hold_returned, admit_late };
}

/** Start to edit a gate, or a new one. */
export function edit(gate = null) {
  const fields = fieldsOf(gate);
  draft = { before: gate && fields, gate: structuredClone({ ...fields, condition: asGroup(fields.condition) }) };
  place.keep(draft);
}

/** Discard the changes. */
function discard() {
  draft = null;
  place.discard();
}

/** The form for the edited gate; `now` is the saved one. */
export function form({ draw, refresh, go }, now = null) {
  const { gate, before } = draft;
  if (now) takeOver(now);
  place.keep(draft);
  const set = (name) => (event) => {
    gate[name] = event.currentTarget.value;
    draw();
  };
  const batchOption = (name, label, choices) => {
    if (gate.rearm !== "empty") return null;
    const onchange = (event) => {
      gate[name] = event.currentTarget.value === "true";
      draw();
    };
    return h("label", null, label, h("select", { onchange }, options(choices, String(gate[name]))));
  };
  const save = async (event) => {
    event.preventDefault();
    const { name, condition, ...others } = gate;
    const body = {
      ...others,
      hold_returned: gate.rearm === "empty" && gate.hold_returned,
      admit_late: gate.rearm === "empty" && gate.admit_late,
      condition: plain(condition),
      is_new: !before,
      keep: true,
    };
    const path = `/api/v1/gates/${encodeURIComponent(name)}/set`;
    if (!(await confirmPlan(before ? "Save" : "Create", path, body, { done: `${name} is saved` }))) return;
    discard();
    if (before) refresh();
    else go(`/gates/${name}`, { replace: true });
  };
  return h(
    "form",
    { class: "form gate-form", onsubmit: save },
    before
      ? null
      : h(
          "label",
          null,
          "Name",
          h("input", {
            value: gate.name,
            oninput: set("name"),
            required: true,
            pattern: "[A-Za-z0-9_.@\\-]+",
            title: "Use letters, digits and the characters _ . @ -",
            autocomplete: "off",
          }),
        ),
    h("fieldset", null, h("legend", null, "Opens when"), group(gate.condition, draw)),
    h(
      "label",
      null,
      "Queue to block while the gate is closed",
      h("input", { value: gate.queue, oninput: set("queue"), placeholder: "none", autocomplete: "off" }),
    ),
    h("label", null, "Once open, the gate", h("select", { onchange: set("rearm") }, options(REARMS, gate.rearm))),
    batchOption("hold_returned", "Retries and other returned jobs", {
      false: "pass the closed gate",
      true: "wait for the next batch",
    }),
    batchOption("admit_late", "Jobs that arrive during a batch", {
      false: "wait for the next batch",
      true: "join that batch",
    }),
    h("label", null, "Note", h("input", { value: gate.note, oninput: set("note"), autocomplete: "off" })),
    h(
      "div",
      { class: "acts" },
      h("button", { class: "strong" }, before ? "Save" : "Create"),
      h(
        "button",
        {
          type: "button",
          onclick: () => {
            discard();
            if (before) draw();
            else go("/gates");
          },
        },
        "Cancel",
      ),
    ),
  );
}

/** Take the saved value of each setting that was not edited, so that saving does not undo the edit of a colleague. */
function takeOver(now) {
  const { gate, before } = draft;
  const saved = fieldsOf(now);
  for (const name of Object.keys(before)) {
    const edited = name === "condition" ? plain(gate.condition) : gate[name];
    const [was, is] = [before[name], saved[name]].map((each) => JSON.stringify(each));
    if (was === is || JSON.stringify(edited) !== was) continue;
    before[name] = saved[name];
    gate[name] = name === "condition" ? structuredClone(asGroup(saved[name])) : saved[name];
  }
}

const options = (texts, chosen) =>
  Object.entries(texts).map(([value, text]) => h("option", { value, selected: value === chosen }, text));

/** A single condition is edited as a group, so that others can be added. */
const asGroup = (condition) => (["any", "all"].includes(condition.type) ? condition : { type: "all", of: [condition] });
const plain = (condition) => (condition.of?.length === 1 ? condition.of[0] : condition);

function group(condition, draw) {
  const change = (event) => {
    condition.type = event.currentTarget.value;
    draw();
  };
  const add = () => {
    condition.of.push(KINDS.signal[1]());
    draw();
  };
  return h(
    "div",
    { class: "group" },
    condition.of.length > 1
      ? h(
          "select",
          { "aria-label": "How many conditions must be met", onchange: change },
          options({ all: "all of these are met", any: "any of these is met" }, condition.type),
        )
      : null,
    h(
      "ul",
      null,
      condition.of.map((_part, at) => h("li", null, row(condition.of, at, draw))),
    ),
    h("button", { type: "button", onclick: add }, "Add a condition"),
  );
}

function row(parts, at, draw) {
  const part = parts[at];
  const kind = (event) => {
    parts[at] = KINDS[event.currentTarget.value][1]();
    draw();
  };
  const remove = () => {
    parts.splice(at, 1);
    draw();
  };
  return [
    h(
      "select",
      { "aria-label": "Kind of condition", onchange: kind },
      options(Object.fromEntries(Object.entries(KINDS).map(([name, [text]]) => [name, text])), part.type),
    ),
    fields(part, draw),
    parts.length > 1
      ? h("button", { type: "button", "aria-label": "Remove this condition", onclick: remove }, "×")
      : null,
  ];
}

function fields(part, draw) {
  const field = (label, name, attributes = {}, read = (input) => input.value) =>
    h("input", {
      "aria-label": label,
      placeholder: label,
      required: true,
      autocomplete: "off",
      value: part[name],
      ...attributes,
      oninput: (event) => {
        part[name] = read(event.currentTarget);
        draw();
      },
    });
  const choice = (label, texts, chosen, choose) =>
    h(
      "select",
      {
        "aria-label": label,
        onchange: (event) => {
          choose(event.currentTarget.value);
          draw();
        },
      },
      options(texts, chosen),
    );
  const seconds = (label, name, attributes) =>
    field(
      label,
      name,
      { type: "number", step: "any", class: "few", value: part[name] / 1000 || "", ...attributes },
      (input) => Math.round(input.valueAsNumber * 1000) || 0,
    );
  switch (part.type) {
    case "queue":
      return [
        h("span", null, "at least"),
        field(
          "Number of jobs",
          "at_least",
          { type: "number", min: 1, class: "few" },
          (input) => input.valueAsNumber || 1,
        ),
        choice("Job state", PLACES, part.place ?? "ready", (place) => {
          part.place = place;
        }),
        h("span", null, "in"),
        field("queue", "queue"),
      ];
    case "waited":
      return [seconds("Seconds", "for_ms", { min: 0.001 }), h("span", null, "seconds in"), field("queue", "queue")];
    case "drained":
      return [h("span", null, "named"), field("queue", "queue")];
    case "pipeline":
      return [
        field("pipeline name or ID", "pipeline"),
        choice(
          "Pipeline outcome",
          { true: "has succeeded", false: "has finished with any outcome" },
          String(part.well),
          (well) => {
            part.well = well === "true";
          },
        ),
        h("span", null, "within the last"),
        seconds("Seconds since the pipeline finished; leave empty for no limit", "within_ms", {
          min: 0,
          required: false,
          placeholder: "any",
        }),
        h("span", null, "seconds"),
      ];
    case "signal":
      return [h("span", null, "named"), field("tested", "name")];
    case "time":
      return [
        field(
          `Time in ${browserZone}`,
          "at_unix_ms",
          { type: "datetime-local", step: 1, value: dateTimeField(part.at_unix_ms) },
          (input) => (input.value ? new Date(input.value).getTime() : part.at_unix_ms),
        ),
      ];
    case "job":
      return [
        field("job ID", "job"),
        choice("Job condition", { true: "has finished", false: "exists" }, String(Boolean(part.ended)), (ended) => {
          part.ended = ended === "true";
        }),
      ];
    default:
      return group(part, draw);
  }
}
