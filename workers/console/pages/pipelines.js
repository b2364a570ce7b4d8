// Running and ended pipelines.

import { get } from "./api.js";
import { h } from "./dom.js";
import { badge, emptyText, link, pageHeader, relativeTime, section, table } from "./components.js";

export const topic = "pipelines";
export const title = () => "Pipelines";

export async function load({ query }) {
  const after = query.get("running");
  const [running, ended] = await Promise.all([
    get(`/api/pipelines${after ? `?after=${encodeURIComponent(after)}` : ""}`), // without a query it is preloaded
    get(`/api/pipelines?ended&after=${encodeURIComponent(query.get("ended") ?? "")}`),
  ]);
  return { running, ended };
}

export function view({ running, ended }) {
  return [
    pageHeader("Pipelines"),
    running.pipelines.length ? list("Oldest first", running.pipelines) : emptyText("No pipeline is running."),
    running.after ? link(`/pipelines?running=${running.after}`, "More running pipelines →") : null,
    ended.pipelines.length ? section("Ended", list("Oldest first", ended.pipelines)) : null,
    ended.after ? link(`/pipelines?ended=${ended.after}`, "More ended pipelines →") : null,
  ];
}

function list(caption, pipelines) {
  return table(
    caption,
    [
      ["pipeline", (each) => link(`/pipelines/${each.id}`, each.title)],
      ["state", (each) => badge(each.state)],
      [
        "stages",
        (each) =>
          h(
            "span",
            { class: "steps" },
            Object.entries(each.stages).map(([name, stage]) =>
              h("span", { "data-state": stage.state, title: `${name}: ${stage.state}` }, name),
            ),
          ),
      ],
      ["started", (each) => relativeTime(each.started_unix_ms)],
      ["", (each) => h("span", { class: "cause" }, each.cause)],
    ],
    pipelines,
    (each) => each.id,
  );
}
