// All schedules: as a list, as a calendar, and from a spreadsheet.

import { isAllowed } from "./api.js";
import { pageHeader, tabs } from "./components.js";
import { h } from "./dom.js";
import { dayList, forgetDay, loadDay } from "./schedule_day.js";
import { clearSelection, loadList, scheduleList, selection, stateFilter } from "./schedule_list.js";
import { loadReadiness, readinessNotice } from "./schedule_readiness.js";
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

export async function load(route, show) {
  const [data] = await Promise.all([loadView(route, show), loadReadiness()]);
  return data;
}

async function loadView({ query }, show) {
  const asked = query.get("paused") === "removed" ? "removed" : query.get("view");
  const shown = FORMER_VIEWS[asked] ?? asked;
  if (shown === "import" || shown === "edit") return { shown };
  if (shown === "removed" || shown === "actions") return loadTaken(shown, query.get("after"));
  if (shown === "day") return { shown, ...(await loadDay(query, (page) => show({ shown, ...page }))) };
  return { shown: "", ...(await loadList(query)) };
}

export function view(data, { query }, tools) {
  const mayEdit = isAllowed("/api/v1/schedules");
  const tab = (name, title) => ({
    title,
    path: `/schedules${name && `?view=${name}`}`,
    isCurrent: name === (data.shown === "removed" ? "" : data.shown),
  });
  const content = {
    "": () => scheduleList(data, query, tools),
    day: () => dayList(data, query, tools),
    removed: () => [stateFilter("removed", tools.go), viewTaken(data, tools)],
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
    readinessNotice(),
    tabs(
      "Schedule views",
      [
        tab("", "List"),
        tab("day", "Calendar"),
        mayEdit && tab("import", "Import"),
        data.shown === "actions" && tab("actions", "Bulk actions"), // for bookmarks; Activity has the same
        data.shown === "edit" && tab("edit", "Bulk edit"),
      ].filter(Boolean),
    ),
    content[data.shown](),
  ];
}
