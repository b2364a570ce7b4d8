// Who has changed what.

import { get } from "./api.js";
import { formValues, h } from "./dom.js";
import { absoluteTime, emptyText, link, pageHeader, table } from "./components.js";
import { formatNumber } from "./format.js";
import { icon } from "./icons.js";
import { offerButton } from "./questions.js";
import { undoOfferButton } from "./schedule_undo.js";

const WITH_ICONS = ["job", "queue", "schedule", "gate", "pipeline", "worker"];
const WITHOUT_PAGES = { build: "/builds", limit: "/queues", worker: "/workers" };

export const topic = "activity";
export const title = () => "Activity";
export const load = ({ query }) => get(`/api/v1/activity${query.size ? `?${query}` : ""}`);

export function view({ records, after }, { query }, { go, refresh }) {
  const filter = (event) => {
    event.preventDefault();
    go(`/activity?${new URLSearchParams(formValues(event.currentTarget))}`);
  };
  return [
    pageHeader("Activity"),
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
          placeholder: "person, action, name, reason",
        }),
      ),
      h("button", null, "Filter"),
    ),
    records.length ? activityTable(records, refresh) : emptyText("No matching changes in the last 30 days."),
    after
      ? h("p", null, link(`/activity?${new URLSearchParams({ ...Object.fromEntries(query), after })}`, "Older →"))
      : null,
  ];
}

export function activityTable(records, refresh) {
  const subject = ({ kind, names: [name], count }) => [
    link(
      WITHOUT_PAGES[kind] ?? (WITH_ICONS.includes(kind) ? `/${kind}s/${encodeURIComponent(name)}` : "/"),
      `${kind} ${name}`,
    ),
    count > 1 ? ` and ${formatNumber(count - 1)} more` : "",
  ];
  return table(
    "Newest first",
    [
      [
        "change",
        (each) => [
          icon(WITH_ICONS.includes(each.kind) ? `${each.kind}s` : "activity"),
          each.action,
          " ",
          subject(each),
          each.detail ? h("small", null, each.detail) : null,
        ],
        "long",
      ],
      ["by", (each) => [each.by, each.user && each.user !== each.by ? h("small", null, `as user ${each.user}`) : null]],
      ["from", (each) => each.source],
      ["when", (each) => absoluteTime(each.unix_ms)],
      [
        "",
        ({ undo, kind, names }) =>
          undo && (kind === "schedule" ? undoOfferButton(undo, names[0], refresh) : offerButton(undo, refresh)),
        "acts",
      ],
    ],
    records,
    (each) => each.id,
  );
}
