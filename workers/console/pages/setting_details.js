// One setting: the form for its value, the programs that use it, and its history.

import { get } from "./api.js";
import { badge, emptyText, facts, keepFocus, pageHeader, section, table } from "./components.js";
import { keyLink, valueText } from "./coordination.js";
import { formValues, h } from "./dom.js";
import { draftPlace } from "./drafts.js";
import { formatNumber } from "./format.js";
import { confirmPlan } from "./plan_dialog.js";
import { settingHistory } from "./setting_history.js";
import { listLink } from "./shell.js";

const LINE_CHARS_MAX = 60; // a longer text gets a field with several lines
const HINTS = {
  json: "The value is JSON.",
  timedelta: "Seconds, or a duration such as PT5M.",
};
const REMARKS = {
  rejected: "Its log has the reason.",
  unconfirmed: "The value fits the type, but the program also has checks of its own.",
};

let isSaving = false; // the new revision is then the user's own, and no conflict

export async function loadSetting(key) {
  const [details, place] = await Promise.all([
    get(`/api/v1/settings/details?${new URLSearchParams({ key })}`),
    draftPlace(`setting ${key}`),
  ]);
  return { ...details, place };
}

/** @param {Loaded<typeof loadSetting>} data */
export function settingView(data, tools) {
  const { setting, field, edits } = data;
  const code = (texts) => texts.length > 0 && h("code", null, texts.join(" or "));
  return [
    listLink("settings"),
    pageHeader(h("bdi", null, setting.name || setting.key)),
    facts(
      ["Key", keyLink(setting.key)],
      ["Type", code(setting.types) || "not declared"],
      ["Default", code(setting.defaults)],
      ["Revision", setting.revision || ""],
    ),
    h(
      "div",
      { class: "two" },
      section(
        "Value",
        setting.problem && h("p", null, problemText(setting)),
        field ? form(data, tools) : storedValue(setting),
      ),
      section("Programs", programs(data)),
    ),
    section(
      "History",
      edits?.length
        ? settingHistory(setting.key, edits, tools.refresh)
        : emptyText(edits ? "No edit has been recorded." : "Your roles may not read the history of this setting."),
    ),
  ];
}

/** @param {Schemas["SettingRow"]} setting */
export const problemText = ({ problem, is_rejected: isRejected }) =>
  h(
    "span",
    { class: "problem dot", "data-state": isRejected ? "rejected" : "warning" },
    problem[0].toUpperCase() + problem.slice(1),
  );

const storedValue = ({ value }) =>
  h("pre", { tabindex: 0 }, value ? valueText(value) : "No value is stored, so programs use their defaults.");

/** The form. A draft remembers the revision that it began with, and the console refuses to replace any other.
 * @param {Loaded<typeof loadSetting>} data */
function form({ setting, field, edits, place }, { draw, refresh }) {
  const stored = setting.value?.value ?? "";
  const hasSecrets = setting.value?.form === "hidden" || stored.includes("(hidden)");
  const draft = place.find();
  const { revision, text } = draft ?? { revision: setting.revision, text: stored };
  const keep = (next) => {
    place.keep(next, true); // only in memory, because any value can be a secret
    draw();
  };
  const discard = (event) => {
    const pressed = event.currentTarget;
    place.discard();
    draw();
    keepFocus(pressed);
  };
  const save = async (event) => {
    event.preventDefault();
    if (isSaving) return;
    isSaving = true;
    const body = { key: setting.key, value: formValues(event.currentTarget).new_value, revision };
    if (await confirmPlan("Save", "/api/v1/settings/set", body, { subject: `setting ${setting.key}`, isForm: true }))
      place.discard();
    isSaving = false;
    await refresh();
  };
  const keepMine = (event) => {
    const { form } = event.currentTarget;
    keep({ revision: setting.revision, text });
    form.elements.new_value.focus();
  };
  const conflict = () =>
    h(
      "div",
      { class: "conflict setting-conflict", role: "alert", "data-key": "conflict" },
      h("p", { class: "bad" }, `${edits?.[0]?.by || "Somebody"} changed this setting while you were editing it:`),
      storedValue(setting),
      h("button", { type: "button", onclick: keepMine }, "Keep my value"),
    );
  const hints = [
    !setting.value && "No value is stored, so programs use their defaults.",
    setting.value && !stored && setting.value.form !== "text" && `The stored value is ${setting.value.form}.`,
    hasSecrets && stored && "A field that you leave as (hidden) keeps its secret.",
    HINTS[field.kind],
  ];
  return h(
    "form",
    {
      class: "form",
      "data-key": setting.key,
      onsubmit: save,
      oninput: (event) => keep({ revision, text: event.target.value }),
    },
    revision !== setting.revision && !isSaving && conflict(),
    // With this key, the field is replaced when its value is, even while it has the focus.
    h("label", { "data-key": `revision ${revision}` }, "New value", input(field, text, stored)),
    hints.filter(Boolean).map((hint) => h("small", null, hint)),
    h(
      "div",
      { class: "acts", "data-key": "buttons" },
      h("button", { class: "strong" }, "Save"),
      draft && h("button", { type: "button", onclick: discard }, "Discard changes"),
    ),
  );
}

/** @param {Schemas["SettingField"]} field */
function input({ kind, choices, minimum, maximum }, text, stored) {
  const common = { name: "new_value", autocomplete: "off", spellcheck: "false" };
  if (kind === "choice") {
    const option = (value) => h("option", { value, selected: value === text }, value || "Choose…");
    return h("select", { name: "new_value", required: true }, [...new Set([stored, ...choices])].map(option));
  }
  if (kind === "int" || kind === "float") {
    const limits = { min: minimum, max: maximum, step: kind === "int" ? 1 : "any" };
    return h("input", { ...common, ...limits, type: "number", required: true, value: text });
  }
  if (kind === "date") return h("input", { ...common, type: "date", required: true, value: text.replaceAll('"', "") });
  if (kind !== "json" && stored.length <= LINE_CHARS_MAX && !stored.includes("\n"))
    return h("input", { ...common, value: text });
  return h("textarea", { ...common, class: "code", rows: 8 }, text);
}

/** @param {Loaded<typeof loadSetting>} data */
function programs({ programs, program_counts: counts }) {
  if (!programs.length) return emptyText("No running program declares this setting.");
  const hasSeveralTypes = new Set(programs.map((each) => each.type)).size > 1;
  const remark = ({ state, error }) => error || REMARKS[state];
  const columns = [
    ["program", (each) => [each.name || "(unnamed)", hasSeveralTypes && h("small", null, each.type)], "long"],
    ["state", (each) => [badge(each.state), remark(each) && h("small", null, remark(each))], "long"],
  ];
  const summary = Object.entries(counts).map(([state, count]) => `${formatNumber(count)} ${state}`);
  return table(summary.join(", "), columns, programs, () => null);
}
