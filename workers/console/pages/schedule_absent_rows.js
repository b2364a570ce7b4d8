// The start of an import's preview: what starts, stops and keeps sending, and the rows that are gone.

import { dangerClass, link, table } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, formatTime, plural } from "./format.js";
import { sheetName } from "./schedule_sheet_choice.js";

const NAMES_SHOWN = 3;

/** @param {Schemas["ChangePreview"]} preview */
export function sendingSummary({ starting, stopping, continuing, absent, changes }) {
  const titles = new Map([...changes, ...absent].map(({ name, title }) => [name, title]));
  const some = (names) =>
    names
      .slice(0, NAMES_SHOWN)
      .map((name) => titles.get(name) || name)
      .join(", ") + (names.length > NAMES_SHOWN ? ` and ${formatNumber(names.length - NAMES_SHOWN)} more` : "");
  const withoutRow = absent.filter((row) => row.next_unix_ms && !row.is_removed).length;
  const tile = (count, label, remark) =>
    h("li", { class: "card" }, h("strong", null, formatNumber(count)), ` will ${label}`, h("small", null, remark));
  return h(
    "ul",
    { class: "sending" },
    tile(starting.length, "start sending", some(starting)),
    tile(stopping.length, "stop sending", some(stopping)),
    tile(continuing, "keep sending", withoutRow > 0 && `including ${formatNumber(withoutRow)} without a row`),
  );
}

/** The sheet's schedules without a row. `revise(changes)` loads the preview of a changed request. */
export function absentRows({ plan, body: { source, remove = [] }, rowsShown }, revise) {
  const { absent } = plan.details;
  const button = (label, changes) =>
    h("button", { type: "button", class: dangerClass(label), onclick: () => revise(changes) }, label);
  const removing = (rows) => ({ remove: [...new Set([...remove, ...rows.map((row) => row.name)])] });
  const othersOf = (row) => row.sources.filter((other) => other && other !== source);
  const columns = [
    [
      "schedule",
      (row) => [
        link(`/schedules/${row.name}`, h("bdi", null, row.title || row.name)),
        othersOf(row).length > 0 && h("small", null, `imported from ${othersOf(row).join(", ")}`),
      ],
    ],
    ["text", (row) => h("bdi", null, row.text), "long"],
    ["next run", (row) => (row.is_removed ? "none: it will be removed" : formatTime(row.next_unix_ms) || "paused")],
    [
      "",
      (row) =>
        row.is_removed
          ? button("Keep", { remove: remove.filter((name) => name !== row.name) })
          : button("Remove", removing([row])),
      "acts",
    ],
  ];
  const own = absent.filter((row) => row.sources.includes(source));
  // A row that has moved to another sheet is only removed by its own button.
  const removable = own.filter((row) => !row.is_removed && [source, ""].includes(row.sources.at(-1)));
  if (!own.length) return null;
  return h(
    "details",
    { id: "absent", open: true, "data-key": "absent" },
    h("summary", null, `${plural(own.length, "row was", "rows were")} deleted from ${sheetName(source)}`),
    h(
      "div",
      { class: "acts" },
      removable.length > 1 && button(`Remove all ${formatNumber(removable.length)}`, removing(removable)),
      remove.length > 1 && button("Keep all", { remove: [] }),
    ),
    table("They keep sending unless you remove them", columns, own.slice(0, rowsShown)),
  );
}
