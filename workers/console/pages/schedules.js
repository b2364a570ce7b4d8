// All schedules: as a list, by day, and from a spreadsheet.

import { isAllowed } from "./api.js";
import { pageHeader, tabs } from "./components.js";
import { h } from "./dom.js";
import { dayList, forgetDay, loadDay } from "./schedule_day.js";
import { clearSelection, loadList, scheduleList, selection } from "./schedule_list.js";
import { editOfMany, forgetChanges, importForm } from "./schedule_sheets.js";
import { loadTaken, viewTaken } from "./schedule_undo.js";

export const topic = "schedules";
export const title = () => "Schedules";

const FORMER_VIEWS = { hours: "day", month: "day" }; // people may have bookmarked them

export function enter() {
  clearSelection();
  forgetChanges();
  forgetDay();
}

export async function load({ query }, show) {
  const shown = FORMER_VIEWS[query.get("view")] ?? query.get("view");
  if (shown === "import" || shown === "edit") return { shown };
  if (shown === "removed" || shown === "actions") return { ...(await loadTaken(query)), shown };
  if (shown === "day") return { shown, ...(await loadDay(query, (page) => show({ shown, ...page }))) };
  return { shown: "", ...(await loadList(query)) };
}

export function view(data, { query }, tools) {
  const mayEdit = isAllowed("/api/v1/schedules");
  const tab = (name, title) => ({
    title,
    path: `/schedules${name && `?view=${name}`}`,
    isCurrent: name === data.shown,
  });
  const content = {
    "": () => scheduleList(data, query, tools),
    day: () => dayList(data, query, tools),
    removed: () => viewTaken(data, tools),
    actions: () => viewTaken(data, tools),
    import: () => importForm(tools),
    edit: () => editOfMany(selection(), tools),
  };
  return [
    pageHeader(
      "Schedules",
      mayEdit && [
        h("a", { class: "button", href: "/schedules/new?once" }, "Send once"),
        h("a", { class: "button strong", href: "/schedules/new?blank" }, "New schedule"),
      ],
    ),
    tabs(
      "Schedule views",
      [
        tab("", "List"),
        tab("day", "By day"),
        mayEdit && tab("import", "Import"),
        tab("actions", "Bulk actions"),
        tab("removed", "Removed"),
        data.shown === "edit" && tab("edit", "Bulk edit"),
      ].filter(Boolean),
    ),
    content[data.shown](),
  ];
}
