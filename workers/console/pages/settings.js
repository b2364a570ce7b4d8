// The settings of all applications, or one setting with its form, programs and history.

import { emptyText, link, pageHeader, section, table } from "./components.js";
import { getWith, pager, partialNote, searchForm, valueText } from "./coordination.js";
import { h } from "./dom.js";
import { formatNumber, plural, settingPath, withQuery } from "./format.js";
import { loadSetting, problemText, settingView } from "./setting_details.js";

export const hasSamples = true;
export const title = ({ query }) => query.get("key") || "Settings";

export async function load({ query }) {
  const { key, prefix, search, after } = Object.fromEntries(query);
  if (key) return { details: await loadSetting(key) };
  return { list: await getWith("/api/v1/settings/values", { prefix, search, after }) };
}

/** @type {[string, (row: Schemas["SettingRow"]) => any, string?][]} */
const COLUMNS = [
  ["name", (each) => link(settingPath(each.key), h("bdi", null, each.name || each.key)), "long"],
  ["value", (each) => (each.value ? valueText(each.value) : h("span", { class: "quiet" }, "(default)")), "long"],
  ["type", (each) => each.types.length > 0 && h("code", { class: "quiet" }, each.types.join(" or ")), "long"],
  ["default", (each) => each.defaults.length > 0 && h("code", { class: "quiet" }, each.defaults.join(" or ")), "long"],
  ["problem", (each) => each.problem && problemText(each), "long"],
];

/** @param {Loaded<typeof load>} data */
export function view({ list, details }, route, tools) {
  if (details) return settingView(details, tools);
  const application = ([prefix, settings]) => {
    const count = list.applications[prefix];
    const caption = `${settings.length < count ? `${formatNumber(settings.length)} of ` : ""}${plural(count, "setting")}`;
    return section(
      link(withQuery("/settings", { prefix }), prefix),
      table(caption, COLUMNS, settings, (each) => each.key),
    );
  };
  const applications = Object.keys(list.applications).map((prefix) => [prefix, prefix]);
  return [
    pageHeader("Settings"),
    searchForm(route, tools.go, "Part of a name", ["prefix", "Application", applications]),
    partialNote(list),
    list.settings.length
      ? h("div", { class: "groups settings" }, [...Map.groupBy(list.settings, (each) => each.prefix)].map(application))
      : route.query.size
        ? emptyText("No matching settings. ", link("/settings", "Show all settings"))
        : emptyText("There are no settings. See ", h("code", null, "coord config --help"), "."),
    pager(route, list.after),
  ];
}
