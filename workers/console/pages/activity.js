// Who has changed what.

import { get, getIfAllowed } from "./api.js";
import { formValues, h } from "./dom.js";
import { absoluteTime, emptyText, link, pageHeader, section, table } from "./components.js";
import {
  formatNumber,
  formatPeriod,
  percentDecoded,
  plural,
  runTitle,
  servicePath,
  settingPath,
  withQuery,
} from "./format.js";
import { icon } from "./icons.js";
import { offerButton } from "./questions.js";
import { changeList } from "./schedule_history.js";
import { actionTable, undoOfferButton } from "./schedule_undo.js";

const WITH_ICONS = ["job", "queue", "schedule", "gate", "pipeline", "worker"];
const WITHOUT_PAGES = { build: "/builds", limit: "/queues", quota: "/queues", worker: "/workers" };

export const topic = "activity";
export const title = () => "Activity";

export async function load({ query }) {
  const [page, { actions, titles }] = await Promise.all([
    get(`/api/v1/activity?${query}`),
    getIfAllowed("/api/v1/schedule-actions", { actions: [], titles: {} }),
  ]);
  // The log has a bulk action only once it has finished.
  const unfinished = actions.filter((action) => ["running", "interrupted"].includes(action.state) && !action.undone_by);
  return { ...page, unfinished, titles };
}

/** @param {Loaded<typeof load>} data */
export function view({ records, after, unfinished, titles }, { query }, { go, refresh }) {
  const filter = (event) => {
    event.preventDefault();
    go(`/activity?${new URLSearchParams(formValues(event.currentTarget))}`);
  };
  return [
    pageHeader("Activity"),
    unfinished.length > 0 && section("Unfinished bulk actions", actionTable(unfinished, titles, refresh)),
    h(
      "form",
      { class: "filters", role: "search", onsubmit: filter },
      h(
        "label",
        { class: "wide" },
        "Filter",
        h("input", {
          type: "search",
          name: "text",
          value: query.get("text") ?? "",
          placeholder: "person, action, title, name, reason",
        }),
      ),
      h("button", null, "Filter"),
    ),
    records.length
      ? activityTable(records, refresh)
      : emptyText(
          "No matching changes in the last 30 days. ",
          query.size
            ? link("/activity", "Show all changes")
            : "Edits, pauses and retries appear here when somebody makes them.",
        ),
    after
      ? h("p", null, link(`/activity?${new URLSearchParams({ ...Object.fromEntries(query), after })}`, "Older →"))
      : null,
  ];
}

/** The name of a build with arguments is percent-encoded, unlike one that is a key prefix. */
const shownName = (kind, name) => (kind === "build" && !name.includes("/") ? percentDecoded(name) : name);

function pageOf(kind, name) {
  if (kind === "setting") return settingPath(name);
  if (kind === "instance") return servicePath(name);
  if (kind === "item queue") return withQuery("/items", { prefix: name });
  if (kind === "tag") return `/jobs?${new URLSearchParams({ tag: name })}`;
  return WITHOUT_PAGES[kind] ?? (WITH_ICONS.includes(kind) ? `/${kind}s/${encodeURIComponent(name)}` : "/");
}

/** @param {Answer<"/api/v1/activity">["records"]} records */
export function activityTable(records, refresh) {
  const subject = ({ kind, names: [name], title, count, pipeline }) => [
    link(pageOf(kind, name), [
      `${kind} `,
      h("bdi", null, pipeline ? runTitle(pipeline, name) : title || shownName(kind, name)),
    ]),
    count > 1 ? ` and ${formatNumber(count - 1)} more` : "",
  ];
  const describe = (record) => {
    const { kind, action_text: verb, count, runs } = record;
    if (kind !== "schedule" || (count === 1 && !runs)) return [verb, " ", subject(record)];
    const what = runs
      ? `${plural(runs.count, "run")} ${formatPeriod(runs.first_unix_ms, runs.last_unix_ms)}`
      : plural(count, "schedule");
    return [`${verb} ${what}`, h("small", null, subject(record))];
  };
  return table(
    "Newest first",
    [
      [
        "change",
        (each) => [
          icon(WITH_ICONS.includes(each.kind) ? `${each.kind}s` : "activity"),
          describe(each),
          each.detail ? h("small", null, each.detail) : null,
          each.edit && changeList(each.edit),
        ],
        "long",
      ],
      ["by", (each) => [each.by, each.user && each.user !== each.by ? h("small", null, `as user ${each.user}`) : null]],
      ["from", (each) => each.source],
      ["when", (each) => absoluteTime(each.unix_ms)],
      [
        "",
        ({ undo, kind, names: [name], title }) =>
          undo && (kind === "schedule" ? undoOfferButton(undo, { name, title }, refresh) : offerButton(undo, refresh)),
        "acts",
      ],
    ],
    records,
    (each) => each.id,
  );
}
