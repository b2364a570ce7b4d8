// Asks which function a file's rows start, which column is which, and what identifies a row.

import { labelOf } from "./argument_fields.js";
import { table } from "./components.js";
import { h } from "./dom.js";

const FORM_LABELS = { title: "Schedule title", job: "Job function", zone: "Time zone" };
export const columnLabel = (column) => FORM_LABELS[column] ?? labelOf(column.replace(/^args\./, ""));

/** The fields of an import for a layout. A file with names says nothing about what identifies the sheet's other rows.
 * @param {Schemas["SuggestedLayout"] | null} layout */
export const layoutFields = (layout) =>
  layout && {
    job: layout.job,
    columns: layout.columns,
    ...(layout.name_from.length && { name_from: layout.name_from }),
  };

/** `choose(changed)` loads the preview with the person's choices so far, which begin as `chosen`.
 * @param {Schemas["SuggestedLayout"]} layout */
export function layoutQuestion(layout, functions, chosen, choose, disabled) {
  const select = (properties, options, value, onchange) =>
    h(
      "select",
      { ...properties, disabled, onchange: ({ target }) => onchange(target.value) },
      options.map(([key, label]) => h("option", { value: key, "data-key": key, selected: key === value }, label)),
    );
  const targets = [["", "Ignore"], ...layout.targets.map((column) => [column, columnLabel(column)])];
  const match = ({ heading, column }) =>
    select({ "aria-label": `Read ${heading} as` }, targets, column, (target) =>
      choose({ ...chosen, columns: { ...chosen.columns, [heading]: target } }),
    );
  // `layout` lags behind `chosen` while the preview is loading.
  const headings = layout.file_columns.map(({ heading }) => heading);
  const ticked = headings.filter((heading) => chosen.name_from?.includes(heading));
  const identifying = ticked.length ? ticked : layout.name_from;
  const identify = ({ heading }) => {
    const others = identifying.filter((other) => other !== heading);
    return h("input", {
      type: "checkbox",
      "aria-label": `${heading} identifies a row`,
      checked: identifying.includes(heading),
      disabled,
      onchange: ({ target }) => choose({ ...chosen, name_from: target.checked ? [...others, heading] : others }),
    });
  };
  const columns = [
    ["heading", ({ heading }) => h("bdi", null, heading)],
    ["example", ({ example }) => h("bdi", null, example), "long"],
    ["read as", match],
    ["identifies a row", identify],
  ];
  const names = [...new Set([layout.job, ...functions])].map((name) => [name, name || "Choose…"]);
  const ignored = layout.file_columns.filter(({ column }) => !column).map(({ heading }) => [heading, ""]);
  const isOpen = ignored.some(([heading]) => !(heading in layout.columns));
  const ignoreRest = () => choose({ ...chosen, columns: { ...chosen.columns, ...Object.fromEntries(ignored) } });
  return h(
    "details",
    { id: "layout", open: layout.needs_review || Object.keys(chosen).length > 0, "data-key": "layout" },
    h("summary", null, "Function and columns"),
    h(
      "div",
      { class: "filters" },
      h(
        "label",
        null,
        "Function of new rows that name none",
        select({ name: "job" }, names, layout.job, (job) => choose({ ...chosen, job })),
      ),
      isOpen && h("button", { type: "button", disabled, onclick: ignoreRest }, "Ignore the other columns"),
    ),
    table("Columns of the file", columns, layout.file_columns, ({ heading }) => heading),
    h("p", { class: "quiet" }, "The sheet remembers these choices. A column of names always identifies the rows."),
  );
}
