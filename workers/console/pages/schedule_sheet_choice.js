// Asks which sheet a file is a version of. The answer decides which rows count as deleted.

import { link } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";

const NAMES_SHOWN = 10;

/** @typedef {Schemas["RecognizedFile"]} RecognizedFile */

export const sheetName = (source) => source || "the unnamed sheet";

/** The fields of an import for the preselected answer; null if the person has to choose.
 * @param {RecognizedFile} file */
export function suggestedSheet(file) {
  if (file.is_export) return { source: "", partial: true };
  return file.is_doubtful ? null : { source: file.source ?? file.new_source, partial: false };
}

/** `choose(fields)` loads the preview for another answer.
 * @param {RecognizedFile} file */
export function sheetQuestion(file, { source, partial }, choose, disabled) {
  const likeness = ({ shared_count: shared, similar_count: similar }) =>
    `${formatNumber(shared)} of ${plural(file.row_count, "row")} match${similar ? `, and ${plural(similar, "other message")}` : ""}`;
  const known = file.sheets.map((sheet) => ({
    label: `A new version of ${sheetName(sheet.source)} (${likeness(sheet)})`,
    fields: { source: sheet.source, partial: false },
  }));
  const isOpen = source === undefined;
  const isNew = !isOpen && !partial && !file.sheets.some((sheet) => sheet.source === source);
  const answers = [
    file.is_export && { label: "An export: its rows stay in their sheets", fields: { source: "", partial: true } },
    ...known,
    { label: "A new sheet", fields: { source: isNew ? source : file.new_source, partial: false } },
  ].filter(Boolean);
  const option = ({ label, fields }, value) =>
    h(
      "option",
      {
        value,
        "data-key": `${label} ${source} ${partial}`,
        selected: fields.source === source && fields.partial === partial,
      },
      label,
    );
  const onchange = ({ target }) => choose(answers[target.value].fields);
  const rename = ({ target }) => choose({ source: target.value.trim() || file.new_source, partial: false });
  return h(
    "div",
    { class: "filters sheet-question", "data-key": "sheet question" },
    h(
      "label",
      { class: "wide" },
      "Which sheet is this file?",
      h(
        "select",
        { name: "source", onchange, disabled },
        isOpen && h("option", { value: "", selected: true, disabled: true, "data-key": "open" }, "Choose…"),
        answers.map(option),
      ),
    ),
    isNew &&
      h(
        "label",
        null,
        "Name of the new sheet",
        h("input", { name: "new_source", value: source, onchange: rename, disabled }),
      ),
    isOpen &&
      h(
        "p",
        { class: "notice", role: "status" },
        "This file has only some rows or messages in common with an earlier sheet. ",
        "A new version changes the pushes of that sheet. A new sheet is sent in addition to them.",
      ),
    partial && h("p", { class: "quiet" }, "Rows that are not in an export do not count as deleted."),
  );
}

/** The schedules of other sheets that share rows with the file. They cannot be removed by this import.
 * @param {RecognizedFile} file */
export function relatedSheets(file, source) {
  const own = new Set(file.sheets.find((sheet) => sheet.source === source)?.missing);
  return file.sheets.map((sheet) => {
    const names = sheet.missing.filter((name) => !own.has(name));
    if (!sheet.shared_count || !names.length) return null;
    return h(
      "p",
      { class: "notice" },
      `This file shares rows with ${sheetName(sheet.source)}. The other schedules of that sheet do not change: `,
      names
        .slice(0, NAMES_SHOWN)
        .map((name, index) => [index > 0 && ", ", link(`/schedules/${name}`, h("bdi", null, file.titles[name]))]),
      names.length > NAMES_SHOWN && ` and ${formatNumber(names.length - NAMES_SHOWN)} more`,
    );
  });
}
